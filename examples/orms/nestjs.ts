import { Injectable, type Type } from '@nestjs/common';
// oxlint-disable-next-line consistent-type-imports -- Nest needs TransactionHost at run time, to inject it.
import { ClsPluginTransactional, Transactional, TransactionHost } from '@nestjs-cls/transactional';
import { TransactionalAdapterTypeOrm } from '@nestjs-cls/transactional-adapter-typeorm';
import { ClsModule } from 'nestjs-cls';
import { DataSource } from 'typeorm';
import { client } from './seq.ts';

/**
 * Wraps the adapter of `@nestjs-cls/transactional`, here the one for TypeORM, so that every `@Transactional()` method
 * runs in `client.transaction`. Add `transactions(YourDatabaseModule)` to the imports of your root module. Your
 * services stay as they are.
 */
export function transactions(databaseModule: Type) {
  const adapter = new TransactionalAdapterTypeOrm({ dataSourceToken: DataSource });
  const { optionsFactory } = adapter;
  adapter.optionsFactory = (dataSource) => {
    const plain = optionsFactory(dataSource);
    return {
      ...plain,
      // This transaction commits by itself even if another is open around it, so its writes are independent.
      wrapWithTransaction: (options, work, ...rest) =>
        client.transaction((run) => plain.wrapWithTransaction(options, run, ...rest), work, { independent: true }),
      // A nested transaction is a savepoint, so its writes count as committed only when the outer one commits.
      wrapWithNestedTransaction: (options, work, ...rest) =>
        client.transaction((run) => plain.wrapWithNestedTransaction(options, run, ...rest), work),
    };
  };
  return ClsModule.forRoot({ plugins: [new ClsPluginTransactional({ imports: [databaseModule], adapter })] });
}

@Injectable()
export class Messages {
  constructor(private readonly host: TransactionHost<TransactionalAdapterTypeOrm>) {}

  /** Inserts or edits a message. `GREATEST` keeps the higher number if two edits commit in the opposite order. */
  @Transactional()
  save({ id, inbox, body }: { id: string; inbox: string; body: string }) {
    return client.key(inbox).write(
      (seq) => this.host.tx.sql`
        INSERT INTO messages (id, inbox, seq, body) VALUES (${id}, ${inbox}, ${seq}, ${body})
        ON CONFLICT (id) DO UPDATE SET body = excluded.body, seq = GREATEST(messages.seq, excluded.seq)`,
    );
  }
}
