// Serves a recipe to applications.suite.ts. The transaction begins before the write, and goes on after it.
import { json } from 'node:stream/consumers';
import type { Page } from '../../../src/client/client.ts';
import { loadStack, type Message } from './stack.ts';

const { client, transaction, renumberIfLate, save, read, pool, express } = await loadStack(process.argv[2]!);
const application = express();
const SEQ_MAX = 2n ** 63n - 1n;
const SELECT = 'SELECT * FROM messages WHERE inbox = $1 AND seq > $2 ORDER BY seq LIMIT $3';

const feed = client.feed({ read: async (...values) => (await pool.query<Message>(SELECT, values)).rows });
const toJson = ({ rows, cursor, resume, more }: Page<Message>) =>
  JSON.stringify({ upTo: cursor, resume, more, messages: rows });

// oxlint-disable-next-line no-async-endpoint-handlers -- Express 5 handles rejected promises.
application.post('/inboxes/:user/messages', async (request, response) => {
  const message = { ...((await json(request)) as Message), inbox: `inbox/${request.params['user']}` };
  const written = await transaction(async (tx) => {
    const seq = await save(tx, message);
    if (message.body.includes('spam')) throw Object.assign(new Error('spam'), { status: 422, stack: 'spam' });
    return seq;
  }).catch((error: unknown) => renumberIfLate(error, message.id));
  // After a late commit, the record has a higher number than the one returned.
  const rows = await read(message.inbox, { after: written - 1n, upTo: SEQ_MAX });
  response.end(JSON.stringify(rows.find(({ id }) => id === message.id)));
});

application.get('/inboxes/:user/messages', async ({ params, query }, response) => {
  response.end(toJson(await feed.sync(`inbox/${params['user']}`, query['after'])));
});

application.get('/inboxes/:user/stream', async ({ params, query }, response) => {
  const [inbox, closed] = [`inbox/${params['user']}`, new AbortController()];
  response.writeHead(200, { 'content-type': 'text/event-stream' }).on('close', () => closed.abort());
  for await (const page of feed.follow(inbox, query['after'], { signal: closed.signal }))
    response.write(`data: ${toJson(page)}\n\n`);
});

application.listen(Number(process.env['PORT']), '127.0.0.1');
