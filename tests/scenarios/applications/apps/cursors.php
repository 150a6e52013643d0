<?php
// cursors.php PORT: prints how many different elements phpredis, whose cursors are signed, finds in S, H and Z.
$redis = new Redis();
$redis->connect('127.0.0.1', (int) $argv[1]);
$counts = [];
foreach (['sScan' => 'S', 'hScan' => 'H', 'zScan' => 'Z'] as $scan => $key) {
    [$cursor, $found] = [null, []];
    do {
        array_push($found, ...array_values($redis->$scan($key, $cursor) ?: []));
    } while ($cursor > 0);
    $counts[] = count(array_unique($found));
}
echo implode(' ', $counts), "\n";
