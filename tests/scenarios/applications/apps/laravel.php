<?php
// laravel.php PORT [PID]: Laravel's cache, locks, rate limiter, sessions and queue. A failed assertion exits with 255.
// The process PID is killed while a session and a lock exist.
error_reporting(E_ALL & ~E_DEPRECATED);
require "Illuminate/autoload.php";

use Illuminate\Cache\{RateLimiter, RedisStore, Repository};
use Illuminate\Container\Container;
use Illuminate\Queue\RedisQueue;
use Illuminate\Redis\RedisManager;
use Illuminate\Session\{CacheBasedSessionHandler, Store};

function equal($actual, $expected, $what) {
    if ($actual !== $expected) {
        throw new Exception("$what: " . var_export($actual, true) . ", expected " . var_export($expected, true));
    }
}

$container = new Container;
// As in Laravel's default configuration, the cache has a database of its own.
$server = ["host" => "127.0.0.1", "port" => (int) $argv[1]];
$redis = new RedisManager($container, "phpredis", ["default" => $server, "cache" => $server + ["database" => 1]]);
$cache = new Repository(new RedisStore($redis, "cache:", "cache"));

$cache->put("user", ["name" => "Ada"], 60);
equal($cache->get("user"), ["name" => "Ada"], "a cached value");
equal($cache->remember("computed", 60, fn() => 5), 5, "a computed value");
equal($cache->add("computed", 6, 60), false, "add of an existing key");
equal($cache->putMany(["a" => 1, "b" => 2], 60), true, "putMany");
equal($cache->many(["a", "b", "none"]), ["a" => "1", "b" => "2", "none" => null], "many");

$lock = $cache->lock("order", 10);
equal($lock->get(), true, "a free lock");
equal($cache->lock("order", 10)->get(), false, "a lock that is held");
equal($lock->release(), true, "release");
equal($cache->lock("order", 100)->get(), true, "a released lock");

$limiter = new RateLimiter($cache);
$allowed = array_map(fn() => $limiter->attempt("login", 3, fn() => true), range(1, 5));
equal($allowed, [true, true, true, false, false], "attempts");

$handler = new CacheBasedSessionHandler(new Repository(new RedisStore($redis, "session:")), 10);
$session = new Store("session", $handler);
$session->start();
$session->put("cart", [3, 4]);
$session->save();
if (isset($argv[2])) {
    posix_kill((int) $argv[2], 9);
}
equal($cache->get("user"), ["name" => "Ada"], "a value that is kept");
equal($cache->lock("order", 10)->get(), false, "a lock that is kept");
$cache->clear();
equal($cache->get("user"), null, "a value after cache:clear");
$later = new Store("session", $handler, $session->getId());
$later->start();
equal($later->get("cart"), [3, 4], "a session that is read back");

$queue = new RedisQueue($redis);
$queue->setContainer($container);
foreach (range(1, 20) as $number) {
    $queue->push("Job@run", $number);
}
equal($queue->size(), 20, "queued jobs");
foreach (range(1, 20) as $number) {
    $job = $queue->pop();
    equal($job->payload()["data"], $number, "a job");
    $number % 2 ? $job->delete() : $job->release();
}
equal($queue->size(), 10, "released jobs");
