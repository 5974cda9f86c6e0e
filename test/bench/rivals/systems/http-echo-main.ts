import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';

/** The least that a JSON service on node:http can do: parse the body, and answer with the fields of `:next`. */
const server = createServer((request, response) => {
  const chunks: Buffer[] = [];
  request.on('data', (chunk: Buffer) => chunks.push(chunk));
  request.on('end', () => {
    const { key } = JSON.parse(Buffer.concat(chunks).toString()) as { key: string };
    const body = JSON.stringify({ key, seq: '1', first: '1', last: '1' });
    response.writeHead(200, { 'content-type': 'application/json', 'content-length': Buffer.byteLength(body) }).end(body);
  });
});
server.listen(0, '127.0.0.1', () => process.send?.(`127.0.0.1:${(server.address() as AddressInfo).port}`));
process.on('disconnect', () => process.exit(0));
