import pg from 'pg';
import type { PostgresServer } from '../../harness/processes/postgres.ts';
import type { Env } from '../../harness/processes/run.ts';

/**
 * The commit of a "slow" message takes 300 ms, so readers pass it if its writer settles before the commit. While the
 * advisory lock is held, half of the writes wait in INSERT and the others in COMMIT. Reads go on, and can pass both.
 */
const DELAYS = `
  CREATE FUNCTION delay() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
    IF TG_NAME = 'at_commit' OR random() < 0.5 THEN PERFORM pg_advisory_xact_lock_shared(1); END IF;
    IF TG_NAME = 'at_commit' AND NEW.body = 'slow' THEN PERFORM pg_sleep(0.3); END IF;
    RETURN NEW;
  END $$;
  CREATE TRIGGER at_insert BEFORE INSERT ON messages FOR EACH ROW EXECUTE FUNCTION delay();
  CREATE CONSTRAINT TRIGGER at_commit AFTER INSERT OR UPDATE ON messages
    DEFERRABLE INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION delay();`;

/** The database of one application. */
export class Database {
  readonly env: Env;
  readonly #client: pg.Client;

  private constructor(client: pg.Client, env: Env) {
    this.#client = client;
    this.env = env;
  }

  static async create({ port, user }: PostgresServer, name: string): Promise<Database> {
    const host = '127.0.0.1';
    const admin = new pg.Client({ host, port, user, database: 'postgres' });
    await admin.connect();
    try {
      await admin.query(`CREATE DATABASE ${name}`);
    } finally {
      await admin.end();
    }
    const client = new pg.Client({ host, port, user, database: name });
    await client.connect();
    const env = { PGHOST: host, PGPORT: String(port), PGUSER: user, PGDATABASE: name, PGPASSWORD: 'unused' };
    return new Database(client, env);
  }

  /** Call it once the application has created its table. */
  async addDelays(): Promise<void> {
    await this.#client.query(DELAYS);
  }

  /** Blocks all writes for a time, and returns how many were waiting at its end. */
  async stall(durationMs: number): Promise<number> {
    await this.#client.query(`SELECT pg_advisory_lock(1); SELECT pg_sleep(${durationMs / 1_000})`);
    const { rows } = await this.#client.query(
      "SELECT pid FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'advisory'",
    );
    await this.#client.query('SELECT pg_advisory_unlock(1)');
    return rows.length;
  }

  close(): Promise<void> {
    return this.#client.end();
  }
}

/** Turns PostgreSQL's `PG*` variables into a connection string. */
export function urlOf({ PGUSER, PGHOST, PGPORT, PGDATABASE }: Env): string {
  return `postgresql://${PGUSER}@${PGHOST}:${PGPORT}/${PGDATABASE}`;
}
