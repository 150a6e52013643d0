"""Scripts that use the libraries of Lua rather than keys."""

# Arguments of cjson.decode, as strings of Lua.
TEXTS = r"""
'' 'x' '[1,]' '{1:2}' '{"a"\0321}' '{"a":1\0322}' '[1\0322]' '1\0322' '"a' '"\092x"' '"\092u12"' '"\092ud800"'
'"\092udc00"' '"\092ud83d\092ude00\092n"' '[' '{"a":1,}' 'tru' '-' '+1' '0x10' '01' '1.' '.5' '1e' '1E+2'
'nan' '-Infinity' '"a\010b"' 'a\000' '1\032\000x' '"\092u0000"' '-x' '1e999' ']' 'nul' '-0' '0x1.8p1'
'"a\000"' '"\255\254"'
"""

SCRIPTS = [
    *(f"return tostring(cjson.decode({text}))" for text in TEXTS.split()),
    *(f"local j=cjson.new() j.decode_invalid_numbers(false) j.decode({text})" for text in TEXTS.split()),
    "local t={} for k in pairs(cjson) do t[#t+1]=k end table.sort(t) return t",
    "local t={} for k in pairs(os) do t[#t+1]=k end table.sort(t) return t",
    "return {cjson._NAME, cjson._VERSION, cjson.encode_sparse_array()}",
    "return {cjson.encode_max_depth(), cjson.decode_max_depth(), cjson.encode_number_precision(), "
    "tostring(cjson.encode_keep_buffer()), tostring(cjson.encode_invalid_numbers()), "
    "tostring(cjson.decode_invalid_numbers()), tostring(cjson.decode_array_with_array_mt())}",
    "return cjson.encode_number_precision(15)",
    "return cjson.encode_number_precision('x')",
    "return cjson.encode_number_precision(1,2)",
    "return cjson.encode_invalid_numbers('x')",
    "return cjson.encode_invalid_numbers(1)",
    "return cjson.encode_max_depth(0)",
    "local j=cjson.new() j.encode_invalid_numbers('null') local a=j.encode({0/0,1/0}) local "
    "b=j.encode_invalid_numbers(true) return {a,tostring(b),j.encode({0/0,1/0,-1/0}), "
    "j.encode_invalid_numbers('null')}",
    "local j=cjson.new() j.encode_sparse_array(true,2,3) return {j.encode({[10]=1}), j.encode({[3]=1}), "
    "j.encode_sparse_array(nil,0)}",
    "local j=cjson.new() j.decode_array_with_array_mt(true) local t=j.decode('[]') return {j.encode(t), "
    "cjson.encode(t), cjson.encode(getmetatable(t)), cjson.encode(setmetatable({a=1},{__is_cjson_array=true})),  "
    "cjson.encode(setmetatable({1,2,a=1},{__is_cjson_array=true}))}",
    "local j=cjson.new() j.encode_max_depth(1) return j.encode({{}})",
    "local j=cjson.new() j.decode_max_depth(1) return j.decode('[[1]]')",
    "return cjson.encode()",
    "return cjson.encode(1,2)",
    "return cjson.decode()",
    "return cjson.decode({})",
    "return cjson.decode(12)",
    "return cjson.encode({[true]=1})",
    "return cjson.encode({[1/0]=1})",
    "return cjson.encode(cjson.encode)",
    "return cjson.encode(0/0)",
    "return {xpcall(function() return redis.call('nosuch') end, function(e) return type(e)..(type(e)=='table' "
    "and e.err or e) end)}",
    "return {xpcall(function() return redis.call('incr','a','b') end, function(e) return type(e) end)}",
    "return {xpcall(function() return cjson.decode('x') end, function(e) return type(e)..e end)}",
    "return {xpcall(function() error({code=1}) end, function(e) return e.code end)}",
    "return {pcall(function() return redis.call('nosuch') end)}",
    "return {pcall(error, {err='x'})}",
    "return {verbatim_string={format='markdown', string='hi'}}",
    "return {verbatim_string={format='m', string='hi'}}",
    "return {verbatim_string={string='hi'}}",
    "redis.setresp(3) return type(redis.call('info','nosuch').verbatim_string)",
    "redis.setresp(3) return redis.call('info','nosuch')",
    "redis.set_repl(9)",
    "redis.set_repl()",
    "return redis.log(9,'x')",
    "return redis.log(1)",
    "return redis.setresp(4)",
    "return redis.call('set','k',1e18) and redis.call('get','k')",
    "return redis.call('set','k',0.1) and redis.call('get','k')",
    "return redis.call('set','k',1e20) and redis.call('get','k')",
    "return redis.call('set','k',1.5e-7) and redis.call('get','k')",
    "return type(os.clock())",
    "return redis.error_reply('x')",
    "error('x')",
    "return redis.sha1hex()",
    "return {big_number='123456789012345678901234567890'}",
    "local j=cjson.new() j.encode_number_precision(3) return j.encode({3.14159, 12345})",
    "#!lua flags=\nreturn 1",
    "#!lua flags=,\nreturn 1",
    "#!lua flags=no-writes",
    "#!lua flags=\"no-writes\"\nreturn redis.pcall('set', 'k', 1)",
    "local ok,e=coroutine.resume(coroutine.create(function() redis.call('incr') end)) return {type(e), e.err}",
    "return {coroutine.resume(coroutine.create(function() error(7, 0) end))}",
    "return {double=0/0}",
    "local h=2166136261 for i=1,9 do h=bit.bxor(h,i)*16777619 end return bit.tobit(h)",
    "return {cmsgpack._NAME, cmsgpack._VERSION, cmsgpack.unpack_limit(cmsgpack.pack(1,2,3),0,0)}",
]
