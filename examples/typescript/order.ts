// Enqueues jobs, waits for results and sends a signal. docs/integrations/http-api.md says how to run it.
import createClient from "openapi-fetch";
import type { components, paths } from "./build/schema.js";

type Schemas = components["schemas"];

const { COORD_URL = "http://127.0.0.1:7480", COORD_TOKEN } = process.env;
const coord = createClient<paths>({
  baseUrl: `${COORD_URL}/api/v1`,
  headers: COORD_TOKEN ? { Authorization: `Bearer ${COORD_TOKEN}` } : {},
});

function unwrap<T>({ data, error }: { data?: T; error?: Schemas["Failure"] }): T {
  if (data === undefined) throw new Error(JSON.stringify(error));
  return data;
}

async function enqueue(body: Schemas["NewJob"], key: string): Promise<string> {
  const header = { "Idempotency-Key": key };
  return unwrap(await coord.POST("/jobs", { body, params: { header } })).id;
}

async function result(id: string): Promise<unknown> {
  for (;;) {
    // The response comes as soon as the job ends, or after 50 seconds.
    const params = { path: { id }, query: { wait: 50 } };
    const job = unwrap(await coord.GET("/jobs/{id}", { params }));
    if (job.state === "done") return job.result;
    if (job.ended) throw new Error(`job ${id} is ${job.state}: ${job.error}`);
  }
}

// The keys contain the order's ID, so running this again creates no duplicates.
const order = 17;
const sum = { name: "total", args: { cents: [1200, 3000] }, options: { priority: 7 } };
const cents = await result(await enqueue(sum, `total-${order}`));

const id = await enqueue({ name: "fulfil", args: { order } }, `fulfil-${order}`);
unwrap(
  await coord.POST("/jobs/{id}/signals", {
    params: { path: { id }, header: { "Idempotency-Key": `payment-${order}` } },
    body: { name: "paid", value: cents },
  }),
);
console.log(await result(id));
