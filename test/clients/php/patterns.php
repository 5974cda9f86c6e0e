<?php

// Runs lines of docs/redis.md with phpredis and Laravel's cache. patterns.suite.ts describes the arguments.

declare(strict_types=1);

require 'Illuminate/Cache/autoload.php';
require 'Illuminate/Redis/autoload.php';

[, $url, $key] = $argv;
['host' => $host, 'port' => $port] = parse_url($url);
$redis = new Redis();
$redis->connect($host, $port);

$connections = new Illuminate\Redis\RedisManager(null, 'phpredis', ['default' => ['host' => $host, 'port' => $port]]);
Illuminate\Support\Facades\Cache::swap(
    new Illuminate\Cache\Repository(new Illuminate\Cache\RedisStore($connections, 'app')),
);
class_alias(Illuminate\Support\Facades\Cache::class, 'Cache');

foreach (array_slice($argv, 3) as $line) {
    try {
        echo 'ok ' . json_encode(eval("return $line;")), "\n";
    } catch (RedisException $error) {
        echo 'error ', $error->getMessage(), "\n";
    }
}
