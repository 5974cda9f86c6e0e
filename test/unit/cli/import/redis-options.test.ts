import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import { SeqError } from '../../../../src/base/errors.ts';
import {
  parseRedis,
  REDIS_PASSWORD_VARIABLE,
  type RedisFlags,
  redisName,
} from '../../../../src/cli/import/redis-options.ts';
import { temporaryFolder } from '../../../harness/temporary-folder.ts';

describe('parseRedis', () => {
  const password = process.env[REDIS_PASSWORD_VARIABLE];
  const folder = temporaryFolder();

  beforeEach(() => {
    delete process.env[REDIS_PASSWORD_VARIABLE];
  });

  after(() => {
    if (password !== undefined) process.env[REDIS_PASSWORD_VARIABLE] = password;
  });

  const parse = (redis: string, flags: Partial<RedisFlags> = {}) => parseRedis({ redis, 'redis-db': '0', ...flags });
  const plain = { database: 0, username: undefined, password: undefined, tls: undefined };

  it('parses host:port and URLs, including IPv6 hosts', () => {
    expect(parse('db:6380', { 'redis-db': '3' })).to.deep.equal({ ...plain, host: 'db', port: 6380, database: 3 });
    expect(parse('[::ffff:127.0.0.1]:6379')).to.deep.equal({ ...plain, host: '::ffff:127.0.0.1', port: 6379 });
    expect(parse('redis://[::1]/2')).to.deep.equal({ ...plain, host: '::1', port: 6379, database: 2 });
    expect(parse('rediss://alice:s%40%zz@db:7000')).to.deep.equal({
      ...plain,
      host: 'db',
      port: 7000,
      username: 'alice',
      password: 's@%zz',
      tls: {},
    });
    expect(redisName({ host: '::1', port: 1 })).to.equal('redis at [::1]:1');
  });

  it('prefers the password in the environment to the one in the URL', () => {
    process.env[REDIS_PASSWORD_VARIABLE] = 'secret';
    expect(parse('redis://alice:other@db')).to.deep.include({ username: 'alice', password: 'secret' });
    expect(parse('db:1')).to.deep.include({ username: undefined, password: 'secret' });
  });

  it('enables TLS with --redis-ca, and rejects it with redis:// or with unusable files', () => {
    const ca = join(folder, 'ca.crt');
    writeFileSync(ca, '-----BEGIN CERTIFICATE-----\n');
    expect(parse('db:1', { 'redis-ca': ca }).tls).to.deep.equal({ ca: '-----BEGIN CERTIFICATE-----\n' });
    expect(refusal(() => parse('redis://db:1', { 'redis-ca': ca }))).to.contain('use rediss:// instead of redis://');
    expect(refusal(() => parse('db:1', { 'redis-key': join(folder, 'none') }))).to.contain('cannot be read');
    writeFileSync(ca, 'a log\n');
    expect(refusal(() => parse('db:1', { 'redis-ca': ca }))).to.contain('has no certificate or key in PEM format');
  });

  it('rejects an invalid address or database without including the password in the error', () => {
    for (const [redis, flags, why] of [
      ['db', {}, 'an address must be host:port'],
      ['redis://alice:sec#ret@db:1', {}, '--redis must be host:port, or a URL'],
      ['redis://db/x', {}, "the database in the URL of --redis must be a whole number, got 'x'"],
      ['redis://db/3', { 'redis-db': '2' }, '--redis-db is 2, but the URL of --redis selects 3'],
      ['db:1', { 'redis-db': 'x' }, "--redis-db must be a whole number, got 'x'"],
    ] as const)
      expect(
        refusal(() => parse(redis, flags)),
        redis,
      )
        .to.contain(why)
        .and.not.to.contain('sec');
  });

  function refusal(run: () => unknown): string {
    try {
      run();
    } catch (error) {
      if (SeqError.is(error, 'INVALID_ARGUMENT')) return error.message;
      throw error;
    }
    return 'it was taken';
  }
});
