import { once } from "node:events";
import { createServer } from "node:http";

/** Starts `server` on loopback until the end of the test, and returns its port. */
export async function listen(t, server, { host = "127.0.0.1", port = 0 } = {}) {
  t.after(() => {
    server.close();
    server.closeAllConnections();
  });
  await once(server.listen(port, host), "listening");
  return server.address().port;
}

/** Starts an HTTP server until the end of the test, and returns its `host:port`. */
export async function serve(t, handler) {
  return `127.0.0.1:${await listen(t, createServer(handler))}`;
}
