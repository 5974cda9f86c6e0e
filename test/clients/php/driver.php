<?php

// Runs the requests of driver.ts with phpredis.

declare(strict_types=1);

// Standard input is a socket, on which PHP would wait for only a minute.
stream_set_timeout(STDIN, 86400);

$words = fn () => ($line = fgets(STDIN)) === false ? exit() : explode(' ', trim($line));

$answer = function (mixed $reply): void {
    $flat = ['ok'];
    $nested = [$reply];
    array_walk_recursive($nested, function ($item) use (&$flat) {
        $flat[] = $item;
    });
    echo implode(' ', $flat), "\n";
};

// phpredis never returns from `subscribe`, so the requests that follow are served from its callback.
$subscribe = function (Redis $redis, string $channel, callable $serve) use ($words, $answer): void {
    $answer([]);
    $words();
    $redis->subscribe([$channel], function (Redis $redis, string $channel, string $text) use ($words, $answer, $serve) {
        $answer([$channel, $text]);
        if ($words()[0] === 'unsubscribe') {
            $answer($redis->unsubscribe([$channel]));
            $serve();
        }
    });
};

$batch = function (Redis $redis, array $keys): array {
    foreach ($keys as $key) {
        $redis->incr($key);
    }
    return $redis->exec();
};

$serve = function () use (&$serve, $words, $answer, $subscribe, $batch): void {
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
                'subscribe' => $subscribe($redis, $args[0], $serve),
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
};
$serve();
