import fs, { closeSync, openSync, readFileSync } from 'node:fs';
import { syncBuiltinESMExports } from 'node:module';
import { join } from 'node:path';
import { expect } from 'chai';
import { LogSink } from '../../../src/telemetry/log.ts';
import { temporaryFolder } from '../../harness/temporary-folder.ts';

describe('LogSink', () => {
  const realWrite = fs.writeSync;
  const writeWith = (write: typeof fs.writeSync): void => {
    fs.writeSync = write;
    syncBuiltinESMExports();
  };
  const failure = (code: string): Error => Object.assign(new Error(code), { code });
  let folder: string;
  let fd: number;
  let lost: number[];
  let sink: LogSink;

  beforeEach(() => {
    folder = temporaryFolder();
    fd = openSync(join(folder, 'log'), 'a');
    lost = [];
    sink = new LogSink({ fd, onLost: (count) => lost.push(count) });
  });

  afterEach(() => {
    writeWith(realWrite);
    closeSync(fd);
  });

  const content = (): string => readFileSync(join(folder, 'log'), 'utf8');

  it('drops lines on ENOSPC, then resumes on a new line and passes the count to onLost', () => {
    sink.write('one\n');
    // A disk that fills in the middle of a line takes its beginning.
    let room = 2;
    const full = ((file: number, bytes: Uint8Array, offset: number) => {
      if (room === 0) throw failure('ENOSPC');
      const count = realWrite(file, bytes, offset, room);
      room = 0;
      return count;
    }) as typeof fs.writeSync;
    writeWith(full);
    sink.write('two\n');
    sink.write('three\n');
    writeWith(realWrite);
    sink.write('four\n');
    sink.write('five\n');
    expect(content()).to.equal('one\ntw\nfour\nfive\n');
    expect(lost).to.deep.equal([2]);
  });

  it('retries on EAGAIN, but does not wait for every line if the pipe stays full', () => {
    let busyCount = 3;
    let tryCount = 0;
    const busy = ((file: number, bytes: Uint8Array, offset: number) => {
      tryCount += 1;
      if (busyCount > 0) {
        busyCount -= 1;
        throw failure('EAGAIN');
      }
      return realWrite(file, bytes, offset);
    }) as typeof fs.writeSync;
    writeWith(busy);
    sink.write('slow\n');
    expect([content(), lost]).to.deep.equal(['slow\n', []]);
    busyCount = Number.POSITIVE_INFINITY;
    tryCount = 0;
    for (let line = 0; line < 100; line += 1) sink.write('x\n');
    expect(tryCount, 'waited for once, not with every line').to.be.below(130);
  });
});
