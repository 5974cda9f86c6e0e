<?php

// Runs the requests of driver.ts with phpredis.

declare(strict_types=1);

$words = fn () => ($line = fgets(STDIN)) === false ? exit() : explode(' ', trim($line));

$answer = function (mixed $reply): void {
    $flat = ['ok'];
    $nested = [$reply];
    array_walk_recursive($nested, function ($item) use (&$flat) {
        $flat[] = $item;
    });
    echo implode(' ', $flat), "\n";
};

// phpredis calls back until the callback throws, so the requests up to `unsubscribe` are read from there.
$subscribe = function (Redis $redis, string $channel) use ($words, $answer): void {
    $answer([]);
    $words();
    try {
        $redis->subscribe([$channel], function (Redis $redis, string $channel, string $text) use ($words, $answer) {
            $answer([$channel, $text]);
            if ($words()[0] === 'unsubscribe') {
                throw new UnderflowException();
            }
        });
    } catch (UnderflowException) {
        $redis->close();
    }
};

$batch = function (Redis $redis, array $keys): array {
    foreach ($keys as $key) {
        $redis->incr($key);
    }
    return $redis->exec();
};

while (true) {
    $args = $words();
    $verb = array_shift($args);
    try {
        if ($verb === 'connect') {
            $url = parse_url($args[0]);
            $redis = new Redis();
            $redis->connect(($url['scheme'] === 'rediss' ? 'tls://' : '') . $url['host'], $url['port']);
            if (isset($url['pass'])) {
                $redis->auth($url['pass']);
            }
        }
        // An error that phpredis does not throw becomes an empty reply, which every check rejects.
        $answer(match ($verb) {
            'connect' => $redis->echo('connected'),
            'subscribe' => $subscribe($redis, $args[0]),
            'incr' => $redis->incr($args[0]),
            'incrby' => $redis->incrBy($args[0], (int) $args[1]),
            'get' => $redis->get($args[0]),
            'pipeline' => $batch($redis->pipeline(), $args),
            'multi' => $batch($redis->multi(), $args),
            default => $redis->rawCommand(...$args),
        });
    } catch (RedisException $error) {
        echo 'error ', $error->getMessage(), "\n";
    }
}
