-- wrk's part of load.sh, for one thread: makes the calls in $CALLS in turn with $TOKEN, and appends requests per second, p50 and p99
-- in milliseconds to $RESULTS. A line is a path below /v1 and, for a POST, a space and the body. Any answer but a 2xx fails the run.
local worker
local requests, sent = {}, 0
refused = 0 -- Global, so that done() can ask the thread for it.

function setup(thread)
  worker = thread
end

function init()
  local headers = { ["X-Vault-Token"] = os.getenv("TOKEN"), ["Content-Type"] = "application/json" }
  for line in io.lines(os.getenv("CALLS")) do
    local path, body = line:match("^(%S+) (.+)$")
    table.insert(requests, wrk.format(body and "POST" or "GET", "/v1/" .. (path or line), headers, body))
  end
end

function request()
  sent = sent + 1
  return requests[sent % #requests + 1]
end

function response(status)
  if status < 200 or status > 299 then refused = refused + 1 end
end

function done(summary, latency)
  local errors = summary.errors
  local failed = worker:get("refused") + errors.connect + errors.read + errors.write + errors.timeout
  if failed > 0 or summary.requests == 0 then
    print(string.format("%d answers, %d failures", summary.requests, failed))
    os.exit(1)
  end
  local results = assert(io.open(os.getenv("RESULTS"), "a"))
  local rate = summary.requests / summary.duration * 1e6
  results:write(string.format("%.0f %f %f\n", rate, latency:percentile(50) / 1000, latency:percentile(99) / 1000))
  results:close()
end
