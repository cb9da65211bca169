// An application with OpenTelemetry. Each request to pemba must carry the trace of the handler that has caused it.
const assert = require("node:assert/strict");
const { context, propagation, trace, TraceFlags } = require("@opentelemetry/api");
const { HttpInstrumentation } = require("@opentelemetry/instrumentation-http");
const { NodeTracerProvider } = require("@opentelemetry/sdk-trace-node");

const isAutomatic = process.argv[2] === "automatic";
new NodeTracerProvider().register();
if (isAutomatic) new HttpInstrumentation();
const { createServer } = require("node:http");

function traceHeaders() {
  const headers = {};
  const flags = trace.getSpanContext(context.active())?.traceFlags ?? 0;
  if (flags & TraceFlags.SAMPLED) propagation.inject(context.active(), headers);
  return headers;
}

// This server returns the request's trace in place of the consistency token.
const server = createServer((request, response) => {
  if (request.url.endsWith("/BatchCheck")) {
    const { traceparent, tracestate, baggage } = request.headers;
    const results = Array(10).fill({ decision: "DECISION_DENIED" });
    return response.end(JSON.stringify({ results, consistencyToken: traceparent ?? tracestate ?? baggage ?? "merged" }));
  }
  response.end(JSON.stringify({ decision: "DECISION_DENIED", consistencyToken: request.headers.traceparent?.split("-")[1] }));
});

server.listen(0, "127.0.0.1", async () => {
  const urls = [`http://127.0.0.1:${server.address().port}`];
  const check = { object: { type: "document", id: "plan" }, permission: "view", subject: { type: "user", id: "ann" } };
  for (const { Client } of [require("@pemba-authz/client"), await import("@pemba-authz/client")]) {
    const client = new Client({ urls, timeoutMs: 120_000, ...(!isAutomatic && { headers: traceHeaders, merge: true }) });
    await Promise.all(Array.from({ length: 10 }, () => trace.getTracer("test").startActiveSpan("handler", async (span) => {
      assert.equal((await client.decide(check)).consistencyToken, span.spanContext().traceId);
    })));
    if (isAutomatic) continue;
    // Checks of unsampled traces must arrive in one batch, without propagation headers.
    await Promise.all(Array.from({ length: 10 }, async (_, i) => {
      const incoming = { traceparent: `00-${"a".repeat(31)}${i}-b7ad6b7169203331-00`, tracestate: `a=${i}`, baggage: `a=${i}` };
      const result = await context.with(propagation.extract(context.active(), incoming), () => client.decide(check));
      assert.equal(result.consistencyToken, "merged");
    }));
  }
  server.close();
  console.log("done");
});
