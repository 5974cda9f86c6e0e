// This file keeps the log of log.ts in DynamoDB. With a global table, write and read each inbox in one Region.
import { DynamoDB } from '@aws-sdk/client-dynamodb';
import { DynamoDBDocument } from '@aws-sdk/lib-dynamodb';
import { inboxesOn, type Log } from './log.ts';

const dynamo = new DynamoDB({ requestHandler: { requestTimeout: 3_000, throwOnRequestTimeout: true } });
export const db = DynamoDBDocument.from(dynamo);

/** The number is the table's own sort key, because a global secondary index cannot be read consistently. */
export function createTable() {
  return dynamo.createTable({
    TableName: 'changes',
    BillingMode: 'PAY_PER_REQUEST',
    AttributeDefinitions: [
      { AttributeName: 'inbox', AttributeType: 'S' },
      { AttributeName: 'seq', AttributeType: 'N' },
    ],
    KeySchema: [
      { AttributeName: 'inbox', KeyType: 'HASH' },
      { AttributeName: 'seq', KeyType: 'RANGE' },
    ],
  });
}

export const log: Log = {
  append: (inbox, change) => db.put({ TableName: 'changes', Item: { ...change, inbox, seq: BigInt(change.seq) } }),

  // Add no FilterExpression to this query. DynamoDB filters after it has applied Limit, so an answer could be empty
  // although more rows follow, and the cursor would pass them. Filter the feed's page instead.
  // DynamoDB also ends every answer at 1 MB. That is safe, because the feed reads on after a short answer.
  async read(inbox, after, limit) {
    const { Items = [] } = await db.query({
      TableName: 'changes',
      // The default read may lack rows that are already acknowledged.
      ConsistentRead: true,
      KeyConditionExpression: 'inbox = :inbox AND seq > :after',
      ExpressionAttributeValues: { ':inbox': inbox, ':after': after },
      Limit: limit,
    });
    return Items.map(({ seq, id, kind, body }) => ({ seq: String(seq), id, kind, body }));
  },
};

export const inboxes = inboxesOn(log);
