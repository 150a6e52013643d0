-- Requests of wrk to etcd's JSON gateway, for scripts/bench cluster.
--
--   ETCD_PORTS=P1,P2,... VALUE_BYTES=100 KEYS=100000 wrk -t THREADS ... -s etcd.lua URL -- put|range
--
-- Thread n uses port n % ports. Keys are key:%012d with a random number below KEYS, as in load.c. A range request is
-- linearizable, which is the default. The request for a key is built once and reused. The last line of output is
--
--   etcd REQUESTS MICROSECONDS P99 ERRORS       P99: latency in microseconds

local letters = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/"
local threads = 0

function setup(thread)
    local ports = {}
    for port in os.getenv("ETCD_PORTS"):gmatch("%d+") do
        table.insert(ports, port)
    end
    thread.addr = wrk.lookup("127.0.0.1", ports[threads % #ports + 1])[1]
    threads = threads + 1
    thread:set("seed", threads)
end

local function base64(text)
    local out = {}
    for at = 1, #text, 3 do
        local a, b, c = text:byte(at, at + 2)
        local bits = a * 65536 + (b or 0) * 256 + (c or 0)
        for n, power in ipairs({ 262144, 4096, 64, 1 }) do
            local index = math.floor(bits / power) % 64 + 1
            local is_data = n < 3 or n == 3 and b or n == 4 and c
            table.insert(out, is_data and letters:sub(index, index) or "=")
        end
    end
    return table.concat(out)
end

function init(args)
    math.randomseed(seed)
    keys = tonumber(os.getenv("KEYS"))
    requests = {}
    path = "/v3/kv/" .. args[1]
    rest = '"}'
    if args[1] == "put" then
        rest = '","value":"' .. base64(("v"):rep(tonumber(os.getenv("VALUE_BYTES")))) .. '"}'
    end
end

function request()
    local key = math.random(0, keys - 1)
    if not requests[key] then
        requests[key] = wrk.format("POST", path, nil, '{"key":"' .. base64(("key:%012d"):format(key)) .. rest)
    end
    return requests[key]
end

function done(summary, latency)
    local errors = summary.errors
    print(("\netcd %d %d %d %d"):format(summary.requests, summary.duration, latency:percentile(99),
        errors.status + errors.connect + errors.read + errors.write + errors.timeout))
end
