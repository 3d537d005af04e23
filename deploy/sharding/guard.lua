-- Copyright The Deucalion Authors
-- SPDX-License-Identifier: Apache-2.0

-- Rejects a query if Thanos Query would silently omit a shard. The check precedes every query,
-- because a periodic health check would miss a quick restart. It does not contact the shards.

local shards = assert(tonumber(os.getenv("GUARD_SHARDS") or ""), "GUARD_SHARDS must be a number")
local host, port = (os.getenv("GUARD_THANOS") or ""):match("^(.+):(%d+)$")
assert(host, "GUARD_THANOS must be an IP address and a port")

-- get returns the response of Thanos Query to an API call, or raises an error.
local function get(path)
  local socket = core.tcp()
  socket:settimeout(30)
  assert(socket:connect(host, tonumber(port)))
  socket:send("GET /api/v1/" .. path .. " HTTP/1.0\r\n\r\n")
  local response = socket:receive("*a") or ""
  socket:close()
  assert(response:find("^HTTP/1%.%d 200"), "Thanos Query failed to serve " .. path)
  return response
end

local function count(text, pattern)
  return select(2, text:gsub(pattern, ""))
end

local function names_shard(list)
  return list:find("%f[%w_]shard%f[^%w_]") ~= nil
end

local function unescape(text)
  return (text:gsub("+", " "):gsub("%%(%x%x)", function(hex) return string.char(tonumber(hex, 16)) end))
end

-- parse returns the parameters of a form. Commas separate repeated values.
local function parse(form)
  local all = {}
  for pair in form:gmatch("[^&]+") do
    local name, value = unescape(pair):match("^([^=]*)=(.+)$")
    if name then
      all[name] = all[name] and all[name] .. "," .. value or value
    end
  end
  return all
end

local function flag(flags, name)
  return flags:match('"' .. name:gsub("%p", "%%%0") .. '":"(.-)"') or ""
end

-- The next three functions return the reason to reject a query, or nil.

local function check_flags(flags, params)
  local strict = count(flag(flags, "endpoint-strict"), "[^,]+")
  local partition = flag(flags, "query.partition-label")
  if names_shard(params["replicaLabels[]"] or flag(flags, "query.replica-label")) then
    return "shard must not be a replica label"
  elseif strict ~= shards then
    return ("Thanos Query has %d --endpoint-strict flags, expected %d"):format(strict, shards)
  elseif partition ~= "" and not names_shard(partition) then
    return "--query.partition-label must include shard"
  end
end

-- stores lists only the endpoints that have ever responded.
local function check_endpoints(stores)
  local reached = count(stores, '"lastCheck":')
  if reached ~= shards then
    return ("Thanos Query has reached %d shards since it started, expected %d"):format(reached, shards)
  end
  local seen = {}
  for labels in stores:gmatch('"labelSets":(.-)"minTime":') do
    local shard = labels:match('"shard":"([^"]+)"')
    if not shard or seen[shard] then
      return "each cluster needs its own value of the external label shard"
    end
    seen[shard] = true
  end
end

local function check_plan()
  -- The long range reveals a shard that advertises a later minimum time than the others.
  local plan = get("query_explain?query=sum(rate(up%5B50y%5D))")
  local planned = count(plan, "%[remoteExec%]")
  if planned ~= shards then
    return ("distributed mode would query %d of %d shards; upgrade all nodes, or use local mode"):format(planned, shards)
  end
end

local function has_fraction(time)
  return time and (time:find("%.%d*[1-9]") or time:find("ms") or time:find("[eE]%-"))
end

local function selects_external_label(query, stores)
  for labels in stores:gmatch('"labelSets":(.-)"minTime":') do
    for name in labels:lower():gmatch('"([^"]+)":') do
      if query:find(name:gsub("%p", "%%%0") .. "[\"'`]?%s*[=!]") then
        return true
      end
    end
  end
end

-- needs_local_mode reports whether distributed mode is known to get the expression wrong. The
-- patterns may match too much, which only makes a query slower.
local function needs_local_mode(query, stores)
  for step in query:gmatch(":([%w%s.-]*)%]") do
    if has_fraction(step) then
      return true
    end
  end
  local function has_keyword(keywords, rest)
    for keyword in keywords:gmatch("%a+") do
      if query:find("%f[%w_]" .. keyword .. rest) then
        return true
      end
    end
  end
  local set_operation = has_keyword("or unless", "%s+on%s*%(") or has_keyword("or unless", "%s+ignoring%s*%(")
  local quoted_name = has_keyword("by without on ignoring group_left group_right", "%s*%([%w%s_,]*[\"'`]")
  local range_vector = query:find("%]%s*$")
  local comment = query:find("#") -- It could hide any of the patterns.
  return (set_operation and selects_external_label(query, stores)) or quoted_name or range_vector or comment
end

-- choose_mode switches a request to local mode if necessary. It returns the reason to reject the
-- request, or nil.
local function choose_mode(txn, params, flags, stores)
  local query = (params.query or ""):lower()
  local unread = txn.f:req_body_len() < txn.f:req_body_size()
  local lookback = params.lookback_delta or flag(flags, "query.lookback-delta") ~= "0s"
  local required = unread or lookback or needs_local_mode(query, stores)
  if query:find("%f[%w_]resets%s*%(") then
    return required and "this query needs local mode, in which resets() is always 0"
  end
  if required and parse(txn.sf:req_body()).engine == "thanos" then -- The body overrides the URL.
    return "this query needs local mode; remove engine=thanos"
  end
  if required or has_fraction(params.start) or has_fraction(params.step) then
    txn.http:req_set_query("engine=prometheus&" .. txn.sf:query())
  end
end

core.register_action("guard", { "http-req" }, function(txn)
  local params = parse(txn.sf:query() .. "&" .. txn.sf:req_body())
  local flags, stores = get("status/flags"), get("stores")
  local problem = check_flags(flags, params) or check_endpoints(stores)
  if flag(flags, "query.mode") ~= "local" then
    problem = problem or check_plan() or choose_mode(txn, params, flags, stores)
  end
  if problem then
    txn:set_var("txn.problem", problem)
  else
    txn:unset_var("txn.problem")
  end
end)
