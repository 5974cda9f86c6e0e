import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { type IncomingHttpHeaders, type IncomingMessage, request } from 'node:http';
import { type AddressInfo, connect, createServer, type Server, type Socket } from 'node:net';
import { join } from 'node:path';
import { text as readText } from 'node:stream/consumers';
import { expect } from 'chai';
import { messageOf } from '../../../src/base/errors.ts';
import { freePort } from '../../harness/ports.ts';
import { GuardedProcess } from '../../harness/processes/guarded-process.ts';
import { Database } from '../../harness/processes/mark-database.ts';
import type { PgBouncer } from '../../harness/processes/pgbouncer.ts';
import type { Env } from '../../harness/processes/run.ts';
import type { SqlServer } from '../../harness/processes/sql-server.ts';
import { until } from '../../harness/until.ts';
import { HERE, type Service } from '../languages/language.ts';
import { type Call, type Routes, syncPath } from './routes.ts';

const START_LIMIT_MS = 180_000;
const ANSWER_LIMIT_MS = 60_000;

export interface Answer {
  readonly status: number;
  readonly headers: IncomingHttpHeaders;
  readonly text: string;
}

/** A service on a database of its own, which has the mark. */
export class RunningService {
  readonly service: Service;
  readonly routes: Routes;
  readonly database: Database;
  /** How many packets the service has sent to its database. Each statement takes at least one. */
  packetCount = 0;
  /** How many connections the service has opened to its database, including those that it has closed. */
  connectionCount = 0;
  url = '';
  /** The relay's connection to the database, by its connection to the service. */
  readonly #links = new Map<Socket, Socket>();
  /** They stay open, because closing one would tell the service. */
  readonly #vanished: Socket[] = [];
  #counted = { text: '', count: 0 };
  #relay: Server | undefined;
  #process: GuardedProcess | undefined;
  #launch: ((others: Env) => Promise<void>) | undefined;
  readonly #pooler: PgBouncer | undefined;

  private constructor(service: Service, database: Database, pooler: PgBouncer | undefined) {
    this.#pooler = pooler;
    this.service = service;
    this.routes = service.routes;
    this.database = database;
  }

  /** With a pooler, the service connects through it, and `dispose` stops it. */
  static async create(service: Service, server: SqlServer, pooler?: PgBouncer): Promise<RunningService> {
    return new RunningService(service, await Database.create(server), pooler);
  }

  get log(): string {
    return this.#process?.lastWords() ?? '';
  }

  /** The service creates its tables, and the test then protects them as its README says. */
  async start(seqsvrEnv: Env, logFile: string, { hasMark = true } = {}): Promise<void> {
    const { user, database } = this.database.address;
    const [port, databasePort] = [await freePort(), await this.#openRelay()];
    const env = {
      ...seqsvrEnv,
      PORT: String(port),
      ...(hasMark && { MARK: '1' }),
      DATABASE_URL:
        (this.database.isPostgres ? 'postgresql' : 'mariadb') + `://${user}@127.0.0.1:${databasePort}/${database}`,
      ...(this.database.isPostgres && {
        PGHOST: '127.0.0.1',
        PGPORT: String(databasePort),
        PGUSER: user,
        PGDATABASE: database,
      }),
    };
    const [program, ...args] = await this.service.launch(env);
    this.url = `http://127.0.0.1:${port}`;
    this.#launch = async (others) => {
      this.#process = new GuardedProcess({ program, args, env: { ...env, ...others }, logFile, signal: 'TERM' });
      await until(`${this.service.name} answers`, START_LIMIT_MS, () => this.get(`${syncPath('1')}&wait=x`)).catch(
        (error: unknown) => expect.fail(`${messageOf(error)}\n${this.log}`),
      );
    };
    await this.#launch({});
    if (!hasMark) return;
    await this.database.install();
    await this.database.protect(this.routes.mark);
  }

  /** Kills the service with all its workers, and starts it again with further variables. */
  async crash(others: Env = {}): Promise<void> {
    process.kill(-this.#process!.pid, 'SIGKILL');
    await this.stop();
    // A vanished socket would drop the packets of a new connection that gets the same port.
    for (const socket of this.#vanished.splice(0)) socket.resetAndDestroy();
    await this.#launch?.(others);
  }

  /** Each call has a connection of its own. Every answer of the endpoint must forbid caching. */
  async call({ method, path, body }: Call, signal = AbortSignal.timeout(ANSWER_LIMIT_MS)): Promise<Answer> {
    const headers = typeof body === 'object' ? { 'content-type': 'application/json' } : {};
    const sent = request(`${this.url}${path}`, { method, headers, signal, agent: false });
    const [response] = (await once(sent.end(typeof body === 'object' ? JSON.stringify(body) : body), 'response')) as [
      IncomingMessage,
    ];
    const answer = { status: response.statusCode!, headers: response.headers, text: await readText(response) };
    // A framework refuses a long URL, a NUL or another method itself.
    if (method === 'GET' && path.startsWith('/sync/') && path.length < 4_000 && !path.includes('%00'))
      expect(answer.headers['cache-control'] ?? '', `${method} ${path}: ${answer.status}`).to.include('no-store');
    return answer;
  }

  get(path: string, signal?: AbortSignal): Promise<Answer> {
    return this.call({ method: 'GET', path }, signal);
  }

  /** Returns the body of an answer that must be a success. */
  async succeed(call: Call): Promise<string> {
    const { status, text } = await this.call(call);
    expect(status, `${call.method} ${call.path}: ${text}\n${this.log}`).to.be.within(200, 299);
    return text;
  }

  /** Counts the database's packets that contain a text, until the next call. */
  countAnswersWith(text: string): { readonly count: number } {
    this.#counted = { text, count: 0 };
    return this.#counted;
  }

  /** Returns the messages of the table, by id. */
  async messagesOf(user: string): Promise<Map<string, string>> {
    const rows = await this.database.admin.query(this.routes.select, user);
    return new Map(rows.map(({ id, body }) => [String(id), String(body)]));
  }

  /**
   * Plays a database machine that loses power, and whose standby takes over its address at once. The open connections
   * get no further answer, acknowledgement or reset.
   */
  async vanishDatabase(): Promise<void> {
    const links = [...this.#links];
    const sockets = links.map(([near]) => near);
    this.#links.clear();
    this.#vanished.push(...sockets);
    for (const [near, far] of links) far.unpipe(near);
    const descriptors = sockets.map((_, at) => String(3 + at));
    const filter = spawn('python3', [join(HERE, 'python/drop_packets.py'), ...descriptors], {
      stdio: ['ignore', 'inherit', 'inherit', ...sockets],
    });
    expect(await once(filter, 'exit'), 'the exit of the packet filter').to.deep.equal([0, null]);
    for (const [, far] of links) far.destroy();
  }

  /** Sends SIGTERM, and waits for the exit. */
  async stop(): Promise<void> {
    await this.#process?.stop();
  }

  async dispose(): Promise<void> {
    await this.stop();
    this.#relay?.close();
    for (const socket of this.#vanished) socket.destroy();
    await this.#pooler?.stop();
    await this.database[Symbol.asyncDispose]();
  }

  async #openRelay(): Promise<number> {
    this.#relay = createServer({ noDelay: true }, (near) => {
      this.connectionCount += 1;
      const far = connect({ port: (this.#pooler ?? this.database.address).port, host: '127.0.0.1', noDelay: true });
      const end = () => this.#links.delete(near) && [near, far].forEach((socket) => socket.destroy());
      this.#links.set(near, far);
      near.on('data', () => (this.packetCount += 1));
      far.on('data', (bytes) => (this.#counted.count += Number(bytes.includes(this.#counted.text))));
      for (const socket of [near, far]) socket.on('error', end).on('close', end);
      near.pipe(far).pipe(near);
    });
    await once(this.#relay.listen(0, '127.0.0.1'), 'listening');
    return (this.#relay.address() as AddressInfo).port;
  }
}
