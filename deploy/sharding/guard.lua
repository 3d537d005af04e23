-- Copyright The Deucalion Authors
-- SPDX-License-Identifier: Apache-2.0

-- Rejects a query if Thanos Query would silently omit a shard. The check precedes every query,
-- because a periodic health check would miss a quick restart. It does not contact the shards.
-- It then adjusts the request: it selects local mode unless pushdown.lua knows the expression, and
-- keeps the shard label for a global rule that names it.

package.path = (os.getenv("GUARD_SCRIPT") or ""):gsub("[^/]*$", "", 1) .. "?.lua;" .. package.path
local promql, pushdown = require("promql"), require("pushdown")

local shards = assert(tonumber(os.getenv("GUARD_SHARDS") or ""), "GUARD_SHARDS must be a number")
local host, port = (os.getenv("GUARD_THANOS") or ""):match("^(.+):(%d+)$")
assert(host, "GUARD_THANOS must be an IP address and a port")

-- try_get returns the response of Thanos Query to an API call, or nil if the status is not 200.
local function try_get(path)
  local socket = core.tcp()
  socket:settimeout(30)
  assert(socket:connect(host, tonumber(port)))
  socket:send("GET /api/v1/" .. path .. " HTTP/1.0\r\n\r\n")
  local response = socket:receive("*a") or ""
  socket:close()
  return response:find("^HTTP/1%.%d 200") and response
end

local function get(path)
  return (assert(try_get(path), "Thanos Query failed to serve " .. path))
end

local function count(text, pattern)
  return select(2, text:gsub(pattern, ""))
end

local function names_shard(list)
  return list:find("%f[%w_]shard%f[^%w_]") ~= nil
end

local function escape(text)
  return (text:gsub("[^%w_]", function(char) return ("%%%02X"):format(char:byte()) end))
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

-- The check functions return the reason to reject a query, or nil.

local function check_flags(flags, params)
  local strict = count(flag(flags, "endpoint-strict"), "[^,]+")
  local partition = flag(flags, "query.partition-label")
  local local_mode = flag(flags, "query.mode") == "local"
  local replica_labels = params["replicaLabels[]"] or (local_mode and "" or flag(flags, "query.replica-label"))
  if names_shard(replica_labels) then
    return "shard must not be a replica label, except in the flags of a Thanos Query in local mode"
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
    return ("distributed mode would query %d of %d shards; upgrade all nodes, or use local mode")
      :format(planned, shards)
  end
end

-- Local mode removes the counter resets from a selector whose innermost function is resets().
local function check_resets(tokens)
  for i, token in ipairs(tokens) do
    if token == "resets" and tokens[i + 1] == "(" then
      local argument = i + 2
      while tokens[argument] == "(" do
        argument = argument + 1
      end
      local first, second = tokens[argument] or "", (tokens[argument + 1] or ""):lower()
      local has_inner_call = promql.name(first) and (second == "(" or second == "by" or second == "without")
      if not has_inner_call then
        return "this query needs local mode, in which resets() of a selector is always 0; " ..
          "use resets(last_over_time(x[1m])[1h:15s]), with the scrape interval as the step"
      end
    end
  end
end

local function external_labels(stores)
  local names = {}
  for labels in stores:gmatch('"labelSets":(.-)"minTime":') do
    for name in labels:gmatch('"([^"]+)":') do
      names[name] = true
    end
  end
  return names
end

-- shards_evaluate_all_selectors reports whether the plan fetches no chunks. Otherwise the query
-- would have the limits of both modes.
local function shards_evaluate_all_selectors(query)
  local plan = try_get("query_explain?query=" .. escape(query))
  return plan and not plan:find('"name":"%[%a+Selector%]')
end

local function can_push_down(params, tokens, flags, stores)
  local default_engine = params.engine ~= "prometheus"
  local default_lookback = not params.lookback_delta and flag(flags, "query.lookback-delta") == "0s"
  local whole_seconds = pushdown.allows_time(params.start) and pushdown.allows_time(params.step)
  -- Where local mode is no alternative, a result with rounded timestamps is better than none.
  local suitable_times = whole_seconds or check_resets(tokens)
  return default_engine and default_lookback and suitable_times
    and pushdown.allows_expression(tokens, external_labels(stores))
    and shards_evaluate_all_selectors(params.query)
end

-- prepend_param adds a parameter that takes precedence over those in the URL, but not in the body.
local function prepend_param(txn, name, value)
  txn.http:req_set_query(escape(name) .. "=" .. escape(value) .. "&" .. txn.sf:query())
end

-- choose_mode switches a request to local mode if necessary. It returns the reason to reject the
-- request, or nil.
local function choose_mode(txn, params, tokens, flags, stores)
  if can_push_down(params, tokens, flags, stores) then
    return nil
  end
  if parse(txn.sf:req_body()).engine == "thanos" then
    return "this query needs local mode; remove engine=thanos"
  end
  prepend_param(txn, "engine", "prometheus")
  return check_resets(tokens)
end

-- reads_shard_label reports whether a list of labels or of arguments contains shard. Matchers do
-- not count, because they also work on a replica label.
local function reads_shard_label(tokens)
  local in_selector = false
  for _, token in ipairs(tokens) do
    if token == "{" or token == "}" then
      in_selector = token == "{"
    elseif not in_selector and promql.name(token) == "shard" then
      return true
    end
  end
end

-- keep_shard_label removes shard from the replica labels of a request that reads this label.
local function keep_shard_label(txn, tokens, flags)
  local replica_labels = flag(flags, "query.replica-label")
  if names_shard(replica_labels) and reads_shard_label(tokens) then
    for name in replica_labels:gmatch("[^,]+") do
      -- An empty list would mean the labels of the flag, so an unused name takes the place.
      prepend_param(txn, "replicaLabels[]", name == "shard" and "__unused__" or name)
    end
  end
end

local function check_query(txn, params, flags, stores)
  local tokens = promql.tokenize(params.query or "")
  if flag(flags, "query.mode") == "local" then
    keep_shard_label(txn, tokens, flags)
    return check_resets(tokens)
  end
  return check_plan() or choose_mode(txn, params, tokens, flags, stores)
end

local function check_rule_list(flags, rulers)
  if names_shard(flag(flags, "query.replica-label")) then
    return "this Thanos Query would list the alerts of only one shard; use the one for dashboards"
  elseif flag(flags, "endpoint") ~= "" and not rulers:find('"lastError":null') then
    return "the list would lack the global rules, because Thanos Query cannot reach Thanos Ruler at --endpoint"
  end
end

-- get_endpoints returns the JSON of the endpoints that have samples, and of the stateless Rulers,
-- which advertise no labels.
local function get_endpoints()
  local stores = get("stores")
  local before, rulers, after = stores:match('^(.*)"rule":(%[.-"maxTime":%d+}%])(.*)$')
  if not rulers or rulers:find('"labelSets":%[{') then
    return stores, ""
  end
  return before .. after, rulers
end

core.register_action("guard", { "http-req" }, function(txn)
  local params = parse(txn.sf:query() .. "&" .. txn.sf:req_body())
  local call = txn.sf:path():match("[^/]*$")
  local flags = get("status/flags")
  local stores, rulers = get_endpoints()
  local problem = check_flags(flags, params) or check_endpoints(stores)
  if call == "query" or call == "query_range" then
    problem = problem or check_query(txn, params, flags, stores)
  elseif call == "rules" or call == "alerts" then
    problem = problem or check_rule_list(flags, rulers)
  end
  if problem then
    txn:set_var("txn.problem", problem)
  else
    txn:unset_var("txn.problem")
  end
end)
