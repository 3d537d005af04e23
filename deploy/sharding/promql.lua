-- Copyright The Deucalion Authors
-- SPDX-License-Identifier: Apache-2.0

-- Parses the common part of PromQL for the guard. Thanos Query validates the expression later, so
-- the parser may accept invalid input, but it must not misread valid input.

local promql = {}

local max_tokens = 10000 -- Bounds the depth of the recursion.

function promql.set(words)
  local members = {}
  for word in words:gmatch("%S+") do
    members[word] = true
  end
  return members
end

local aggregations = promql.set("sum min max avg count group stddev stdvar topk bottomk quantile count_values")

local precedence = {}
for level, operators in ipairs({ "or", "and unless", "== != < <= > >=", "+ -", "* / % atan2", "^" }) do
  for operator in pairs(promql.set(operators)) do
    precedence[operator] = level
  end
end

-- The first pattern that matches wins. A range such as [5m:1m] is one token.
local token_patterns = {
  "^[%a_:][%w_:]*", "^%s+", "^[%d.]+[eE][+-]%d+", "^[%d.][%w.]*", "^%[[%w%s:]*%]", "^[=!<>][=~]",
  "^#[^\r\n]*", "^`[^`]*`", "^.",
}

local function token_at(text, start)
  local quote = text:match("^[\"']", start)
  if quote then
    local stop = text:find("[\\" .. quote .. "]", start + 1)
    while stop and text:sub(stop, stop) ~= quote do
      stop = text:find("[\\" .. quote .. "]", stop + 2)
    end
    return text:sub(start, stop)
  end
  for _, pattern in ipairs(token_patterns) do
    local token = text:match(pattern, start)
    if token then
      return token
    end
  end
end

-- tokenize returns the tokens of any text, without spaces and comments.
function promql.tokenize(text)
  local tokens, position = {}, 1
  while position <= #text do
    local token = token_at(text, position)
    position = position + #token
    if not token:find("^[%s#]") then
      tokens[#tokens + 1] = token
    end
  end
  return tokens
end

-- name returns the text of an identifier or of a string without escapes, and otherwise nil.
function promql.name(token)
  return token:match("^[%a_:][%w_:]*$") or token:match("^[\"'`]([^\\]*).$")
end

-- The methods of a parser raise an error at syntax that they do not know.
local parser = {}

-- peek returns the next token in lower case, because keywords ignore case.
function parser:peek()
  return (self.tokens[self.position] or ""):lower()
end

function parser:take()
  self.position = self.position + 1
  return assert(self.tokens[self.position - 1])
end

function parser:accept(token)
  return self:peek() == token and self:take():lower()
end

function parser:list(open, item, close)
  local items = {}
  assert(self:accept(open))
  while not self:accept(close) do
    items[#items + 1] = item(self)
    assert(self:accept(",") or self:peek() == close)
  end
  return items
end

function parser:labels()
  return self:list("(", self.take, ")")
end

function parser:matcher()
  local name = assert(promql.name(self:take()))
  if not self:peek():find("^[=!]") then
    return { name = "__name__", condition = name }
  end
  local operator = self:take()
  return { name = name, condition = operator .. self:take() }
end

function parser:selector()
  return { type = "selector", matchers = self:peek() == "{" and self:list("{", self.matcher, "}") or {} }
end

function parser:grouping()
  return (self:accept("by") or self:accept("without")) and self:labels()
end

function parser:primary()
  if self:peek() == "{" then
    return self:selector()
  end
  local token = self:take()
  local keyword = token:lower()
  if token == "(" then
    local inner = self:expression()
    assert(self:accept(")"))
    return { type = "parentheses", args = { inner } }
  elseif token:find("^[%d.]") or keyword == "inf" or keyword == "nan" then
    return { type = "number" }
  elseif token:find("^[\"'`]") then
    return { type = "string", value = promql.name(token) }
  elseif aggregations[keyword] then
    local labels = self:grouping()
    local args = self:list("(", self.expression, ")")
    return { type = "call", name = keyword, args = args, labels = labels or self:grouping() }
  end
  assert(promql.name(token))
  if self:peek() == "(" then
    return { type = "call", name = token, args = self:list("(", self.expression, ")") }
  end
  return self:selector()
end

-- operand parses a primary expression with its sign, range and modifiers.
function parser:operand()
  if self:accept("-") or self:accept("+") then
    return { type = "sign", args = { self:expression(precedence["^"]) } }
  end
  local node = self:primary()
  while true do
    if self:peek():find("^%[.") then
      local range, colon, step = assert(self:take():match("^%[%s*(%w+)%s*(:?)%s*(%w*)%s*%]$"))
      node = { type = colon == ":" and "subquery" or "range", args = { node }, range = range, step = step }
    elseif self:accept("offset") then
      self:accept("-")
      node.offset = self:take()
    elseif self:accept("@") then
      node.at = self:primary()
    else
      return node
    end
  end
end

-- expression parses operands and the operators that have at least the given precedence.
function parser:expression(lowest)
  local left = self:operand()
  while (precedence[self:peek()] or 0) >= (lowest or 1) do
    local node = { type = "binary", operator = self:take():lower() }
    self:accept("bool")
    node.matching = self:accept("on") or self:accept("ignoring")
    node.labels = node.matching and self:labels()
    node.group = self:accept("group_left") or self:accept("group_right")
    node.included = node.group and self:peek() == "(" and self:labels()
    local right_associative = node.operator == "^"
    node.args = { left, self:expression(precedence[node.operator] + (right_associative and 0 or 1)) }
    left = node
  end
  return left
end

-- parse returns the syntax tree, or nil if the tokens have unknown syntax. Aggregations are calls.
function promql.parse(tokens)
  if #tokens > max_tokens then
    return nil
  end
  local state = setmetatable({ tokens = tokens, position = 1 }, { __index = parser })
  local ok, tree = pcall(state.expression, state)
  return ok and state.position > #tokens and tree or nil
end

return promql
