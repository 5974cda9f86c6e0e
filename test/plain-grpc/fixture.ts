import { cpSync, mkdirSync, readdirSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { copySources } from '../harness/copy-sources.ts';
import { projectRoot } from '../harness/project-root.ts';
import { temporaryFolder } from '../harness/temporary-folder.ts';

/** The grpc-js of a fixture says that it is this. */
export const UNKNOWN_VERSION = '1.99.0';
/** What src/rpc/server/grpc-internals.ts needs of grpc-js beyond what is documented. */
const INTERNALS = /(?<!-)\b(?:http2Servers|onStreamOpened|incomingEncoding|decoder|underlyingCalls)\b/g;
const GRPC = join('node_modules', '@grpc', 'grpc-js');

/**
 * A copy of the project in a temporary folder, whose grpc-js is one that nobody has seen yet: it does all that
 * the installed one does, and keeps what is its own under other names.
 */
export class UnknownGrpcFixture {
  readonly root = temporaryFolder();

  constructor() {
    copySources(this.root);
    this.#link('node_modules', '@grpc');
    this.#link(dirname(GRPC), 'grpc-js');
    cpSync(join(projectRoot, GRPC), join(this.root, GRPC), { recursive: true });
    const manifest = join(this.root, GRPC, 'package.json');
    writeFileSync(
      manifest,
      readFileSync(manifest, 'utf8').replace(/"version": ".*?"/, `"version": "${UNKNOWN_VERSION}"`),
    );
    this.#rename(join(this.root, GRPC, 'build', 'src'));
  }

  remove(): void {
    rmSync(this.root, { recursive: true, force: true, maxRetries: 5 });
  }

  /** All that is in a folder of the project, but for what comes there by itself. */
  #link(folder: string, but: string): void {
    mkdirSync(join(this.root, folder));
    for (const name of readdirSync(join(projectRoot, folder)))
      if (name !== but) symlinkSync(join(projectRoot, folder, name), join(this.root, folder, name), 'junction');
  }

  #rename(folder: string): void {
    for (const name of readdirSync(folder, { recursive: true, encoding: 'utf8' })) {
      if (!name.endsWith('.js')) continue;
      const path = join(folder, name);
      writeFileSync(path, readFileSync(path, 'utf8').replace(INTERNALS, '$&Elsewhere'));
    }
  }
}
