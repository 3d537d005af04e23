-- Copyright The Deucalion Authors
-- SPDX-License-Identifier: Apache-2.0

-- Lists the shapes of expressions that Thanos's distributed mode is known to evaluate correctly.
-- Before you add one, add it to the generator of TestRandomExpressions in test/deploy/sharding.
--
-- Each known expression has a kind:
--
--   number, string   a constant
--   scalar           a scalar that changes over time
--   series           an instant vector that is computed from stored series
--   synthetic        another instant vector, such as vector(0), which belongs to no shard
--   range, subquery  a range vector

local promql = require("promql")

local pushdown = {}

-- signatures maps a call, such as "topk(number,series)", to the kind of its result.
local signatures = {}

local function allow(names, argument_lists, result)
  for name in pairs(promql.set(names)) do
    for arguments in pairs(promql.set(argument_lists)) do
      signatures[name .. arguments] = result
    end
  end
end

local calendar = "minute hour day_of_week day_of_month days_in_month month year"

allow("sum min max avg count group stddev stdvar", "(series)", "series")
allow("topk bottomk quantile histogram_quantile", "(number,series)", "series")
allow("count_values", "(string,series)", "series")
allow("abs ceil floor round sgn sqrt exp ln log2 log10 absent timestamp", "(series)", "series")
allow("round clamp_min clamp_max", "(series,number)", "series")
allow("clamp", "(series,number,number)", "series")
allow("histogram_count histogram_sum histogram_avg", "(series)", "series")
allow("histogram_fraction", "(number,number,series)", "series")
allow("label_replace", "(series,string,string,string,string)", "series")
allow("label_join", "(series,string,string,string) (series,string,string,string,string)", "series")
allow([[rate irate increase delta idelta deriv changes resets sum_over_time min_over_time max_over_time
  avg_over_time count_over_time last_over_time present_over_time stddev_over_time stdvar_over_time]],
  "(range) (subquery)", "series")
allow("absent_over_time", "(range)", "series")
allow("quantile_over_time", "(number,range) (number,subquery)", "series")
allow("predict_linear", "(range,number)", "series")
allow("scalar", "(series)", "scalar")
allow("time", "()", "scalar")
allow("vector", "(number)", "synthetic")
allow(calendar, "()", "synthetic")

-- The position of the argument that names the label which a function sets.
local label_argument = { label_replace = 2, label_join = 2, count_values = 1 }

local unit_seconds = { [""] = 1, s = 1, m = 60, h = 3600, d = 86400, w = 7 * 86400, y = 365 * 86400 }

-- seconds returns the value of a duration or Unix time that is whole seconds, and otherwise nil.
local function seconds(text)
  text = text:match("^(%d+)%.0*$") or text
  if not text:find("^%d%w*$") then
    return nil
  end
  local total = 0
  for number, unit in text:gmatch("(%d+)(%a*)") do
    if not unit_seconds[unit] then
      return nil
    end
    total = total + tonumber(number) * unit_seconds[unit]
  end
  return total
end

-- every reports whether a condition holds for a node and all its descendants.
local function every(node, condition)
  for _, child in ipairs(node.args or {}) do
    if not every(child, condition) then
      return false
    end
  end
  return condition(node)
end

local function has_no_at_modifier(tree)
  return every(tree, function(node) return not node.at end)
end

-- selects_same_shards reports whether all selectors have the same matchers on external labels.
local function selects_same_shards(tree, external)
  local first
  return every(tree, function(node)
    if node.type ~= "selector" then
      return true
    end
    local selection = ""
    for _, matcher in ipairs(node.matchers) do
      if external[matcher.name] then
        selection = selection .. matcher.name .. matcher.condition
      end
    end
    first = first or selection
    return selection == first
  end)
end

local function are_unquoted(labels)
  return table.concat(labels or {}):find("^[%w_]*$")
end

-- Each rule returns the kind of one type of node, given the kinds of its arguments and the names
-- of the external labels. It returns nil or false if the shape is not known.
local rules = {
  number = function() return "number" end,
  string = function() return "string" end,
  selector = function() return "series" end,
  range = function() return "range" end,
}

-- The result of a binary operator has the kind of the operand with the higher rank.
local operand_rank = { number = 1, scalar = 2, synthetic = 3, series = 4 }

function rules.parentheses(_, kinds)
  return operand_rank[kinds[1]] and kinds[1]
end

function rules.sign(_, kinds)
  return (kinds[1] == "number" or kinds[1] == "series") and kinds[1]
end

-- A shard receives the subquery as a range query, which needs whole seconds and at least one step.
function rules.subquery(node, kinds)
  local range, step = seconds(node.range), seconds(node.step == "" and "1m" or node.step)
  local has_steps = range and step and range >= step
  local whole_offset = seconds(node.offset or "0")
  return kinds[1] == "series" and has_steps and whole_offset and has_no_at_modifier(node) and "subquery"
end

function rules.call(node, kinds, external)
  local kind = signatures[node.name .. "(" .. table.concat(kinds, ",") .. ")"]
  if kind and label_argument[node.name] then
    local label = node.args[label_argument[node.name]].value or ""
    return label:find("^%a[%w_]*$") and not external[label] and kind
  elseif kind and node.name == "timestamp" then
    return node.args[1].type == "selector" and has_no_at_modifier(node) and kind
  elseif node.name == "predict_linear" then
    return has_no_at_modifier(node) and kind
  end
  return kind
end

function rules.binary(node, kinds, external)
  local left, right = operand_rank[kinds[1]], operand_rank[kinds[2]]
  local known_matching = not node.matching or node.matching == "on" or #node.labels > 0
  local known_group = not node.group or node.group == "group_left"
  -- Thanos sends an operation only to the shards that match all of its selectors.
  local needs_both_sides = node.operator ~= "or" and node.operator ~= "unless"
  local reaches_its_shards = needs_both_sides or selects_same_shards(node, external)
  if left and right and known_matching and known_group and reaches_its_shards then
    return left > right and kinds[1] or kinds[2]
  end
end

local function kind_of(node, external)
  local kinds = {}
  for i, child in ipairs(node.args or {}) do
    kinds[i] = kind_of(child, external)
    if not kinds[i] then
      return nil
    end
  end
  return are_unquoted(node.labels) and are_unquoted(node.included) and rules[node.type](node, kinds, external)
end

-- allows_expression reports whether the tokens form a known shape. external is the set of the
-- names of the external labels.
function pushdown.allows_expression(tokens, external)
  local tree = promql.parse(tokens)
  -- Thanos sorts only the final result.
  if tree and (tree.name == "sort" or tree.name == "sort_desc") then
    tree = tree.args[1]
  end
  return tree ~= nil and kind_of(tree, external) == "series"
end

-- allows_time reports whether an optional start or step is whole seconds, as the calls to the
-- shards require.
function pushdown.allows_time(text)
  return not text or seconds(text) or text:find("T%d+:%d+:%d+%.?0*[Z+-]")
end

return pushdown
