import { userInfo } from 'node:os';
import { type ConnectionFault, type ErrorCode, hasCode, messageOf, SeqError } from '../base/errors.ts';
import { NO_CLUSTER } from '../model/no-cluster.ts';
import { mainFaultOf } from '../rpc/connection-fault.ts';
import { CorruptionError, SnapshotCorruptionError } from '../store/storage/errors.ts';

/** The process exit codes. They are a public interface: scripts depend on them. */
export const EXIT = {
  ok: 0,
  failed: 1,
  usage: 2,
  unreachable: 3,
  unhealthy: 4,
  unsafe: 5,
  denied: 6,
  interrupted: 130,
} as const;

/** A request was refused for safety, because it was not confirmed or failed a safety check. Nothing was changed. */
export class RefusedError extends Error {
  override readonly name = 'RefusedError';
}

/**
 * A failure of an external system, such as the Redis of an import. It gets no advice, because advice about the seqsvr
 * cluster would mislead.
 */
export class ExternalSystemError extends SeqError {
  override with(options: Parameters<SeqError['with']>[0]): SeqError {
    const { code, message, cause, definite } = super.with(options);
    return new ExternalSystemError(code, message, { cause, definite });
  }
}

const EXIT_OF: Readonly<Record<ErrorCode, number>> = {
  INVALID_ARGUMENT: EXIT.usage,
  OUT_OF_RANGE: EXIT.failed,
  NOT_OWNER: EXIT.unreachable,
  NOT_LEADER: EXIT.unreachable,
  UNAVAILABLE: EXIT.unreachable,
  TIMEOUT: EXIT.unreachable,
  ABORTED: EXIT.interrupted,
  RESOURCE_EXHAUSTED: EXIT.failed,
  UNAUTHENTICATED: EXIT.denied,
  PERMISSION_DENIED: EXIT.denied,
  PROTOCOL: EXIT.failed,
  WOULD_LOSE_QUORUM: EXIT.unsafe,
  CLOSED: EXIT.unreachable,
};

/** The suggested next step for each error code. */
const ADVICE: Readonly<Partial<Record<ErrorCode, string>>> = {
  UNAVAILABLE: "is the cluster running? 'seqctl cluster status' shows its health",
  TIMEOUT: "try a longer --timeout; 'seqctl cluster status' shows the cluster's health",
  RESOURCE_EXHAUSTED: 'try again in a moment',
  WOULD_LOSE_QUORUM:
    "bring other stores up first; 'seqctl member list' shows them, " +
    "and when they are permanently lost: 'seqsvr store recover --help'",
  PROTOCOL: 'is the server at that address a seqsvr of the same version?',
};

const CHECK_NODES = 'check the endpoints, and the service, log and firewall on their machines';
const FREE_SPACE =
  "free some space ('df -h' and 'df -i' show what is left) and start again; a store loses nothing that it acknowledged";
const REPLACE_DISK =
  "check 'dmesg'; if a store's data is lost, write its new config (join: " +
  "true) with 'seqctl member config NAME --out FILE', " +
  "start it with an empty dataDir, and run 'seqctl member replace NAME'";
/** How `serve` gets lost data back. */
/** What a quarantined node tells its callers. It names no file, because they may be anonymous. */
export const QUARANTINED = 'this node is quarantined because its data is damaged; its log says how to restore it';
export const RESTORE_ADVICE = "restore a snapshot ('seqctl snapshot restore FILE --data DIR --bump auto')";
const RESTORE_NODE = `check 'dmesg'; if the data is lost, ${RESTORE_ADVICE}`;
const SERVE_ADDRESSES =
  '--host sets the address, --port moves all ports, and --redis-port, --admin-port or --http-port one';

/** LevelDB reports a system error only by its glibc or musl message, so each row has both forms. */
const DISK_FAULTS = [
  { code: 'ENOSPC', text: /No space left on device$/, cause: 'the disk is full', remedy: FREE_SPACE },
  { code: 'EDQUOT', text: /[Qq]uota exceeded$/, cause: 'the disk quota is used up', remedy: FREE_SPACE },
  { code: 'EIO', text: /(Input\/output|I\/O) error$/, cause: 'the disk is failing', remedy: REPLACE_DISK },
  {
    code: 'EROFS',
    text: /Read-only file system$/,
    cause: 'the file system is read-only',
    remedy: `mount it writable, or ${REPLACE_DISK}`,
  },
  {
    code: 'ENODEV',
    text: /No such device$/,
    cause: 'the device is gone, or its file system does not support mapping a file',
    remedy: 'use a local file system, such as ext4 or XFS',
  },
] as const;

/** A line that reports a permission error of the system, in the words of Node or of LevelDB. */
const PERMISSION_ERROR = /^.*(?:\b(?:EACCES|EPERM)\b|: Permission denied|: Operation not permitted).*/m;

/** The maximum length of a cause chain, which guards against cycles. */
const CAUSES_MAX = 8;

export function exitCodeOf(error: unknown): number {
  if (error instanceof RefusedError) return EXIT.unsafe;
  return error instanceof SeqError ? EXIT_OF[error.code] : EXIT.failed;
}

/**
 * Formats an error for the terminal: what failed, why, and what to do.
 * - `debug` adds stack traces.
 * - `changes` describes what a command that takes no numbers may have changed, and how to check.
 * - `request` is the request's id in the audit trail.
 * - `devCommand` starts a dev cluster. Pass it only if the user has named no cluster.
 * - `isSingleNode` limits the advice to what `serve` can do.
 * - `isStatus` leaves out the advice to run `cluster status`.
 */
export function explain(
  error: unknown,
  options: { readonly debug: boolean; readonly isSingleNode?: boolean; readonly isStatus?: boolean } & {
    readonly [Key in 'changes' | 'request' | 'devCommand']?: string | undefined;
  },
): string {
  const lines = [headline(error)];
  const endpoint = endpointOf(error);
  if (endpoint !== undefined)
    lines.push(`asked ${endpoint}${options.request === undefined ? '' : `, request ${options.request}`}`);
  const advice = adviceOn(error, options.isSingleNode);
  if (
    options.devCommand !== undefined &&
    error instanceof SeqError &&
    advice === ADVICE.UNAVAILABLE &&
    isConnectionRefused(error)
  )
    lines.push(
      'is the cluster running? --endpoints or a context names yours; ' +
        `'${options.devCommand}' starts one for development here`,
    );
  else if (advice !== undefined)
    lines.push(options.isStatus ? advice.replace(/'seqctl cluster status'.*/, CHECK_NODES) : advice);
  if (error instanceof SeqError && error.maybeAllocated)
    lines.push(options.changes ?? 'a number may have been allocated and lost: a gap, never a repeat');
  if (options.debug && error instanceof Error) lines.push(withCauses(error));
  return lines.join('\n');
}

/** Formats an error as `error CODE: message`. */
export function headline(error: unknown): string {
  const text = `error${nameOf(error)}: ${messageOf(error)}`;
  const denial = permissionErrorOf(error);
  return denial === undefined || PERMISSION_ERROR.test(text) ? text : `${text}: ${denial.message}`;
}

/** Names the user of this process if the text reports a permission error. Under sudo or systemd it is not obvious. */
export function withUser(text: string): string {
  return text.replace(PERMISSION_ERROR, (line) => `${line} (running as user ${userName()})`);
}

function userName(): string {
  try {
    return userInfo().username;
  } catch {
    // The user of a container often has no name.
    return String(process.geteuid?.());
  }
}

function permissionErrorOf(error: unknown): Error | undefined {
  return error instanceof Error ? chainOf(error).find(({ message }) => PERMISSION_ERROR.test(message)) : undefined;
}

function nameOf(error: unknown): string {
  if (error instanceof RefusedError) return ' refused';
  if (error instanceof SeqError) return ` ${error.code}`;
  return error instanceof CorruptionError || error instanceof SnapshotCorruptionError ? ` ${error.name}` : '';
}

/** The endpoint that was called last. `undefined` if none was called. */
function endpointOf(error: unknown): string | undefined {
  return error instanceof Error
    ? chainOf(error).flatMap((cause) => (SeqError.is(cause) ? (cause.endpoint ?? []) : []))[0]
    : undefined;
}

function adviceOn(error: unknown, isSingleNode = false): string | undefined {
  if (isSingleNode && error instanceof SeqError) return hasListenCause(error) ? SERVE_ADDRESSES : undefined;
  // These carry their own advice.
  if (isListenFailure(error) || messageOf(error).includes(NO_CLUSTER)) return undefined;
  if (error instanceof ExternalSystemError || permissionErrorOf(error) !== undefined) return undefined;
  const onTls = tlsAdvice(error);
  if (onTls !== undefined) return onTls;
  if (error instanceof SeqError)
    return ADVICE[error.code === 'TIMEOUT' && isConnectionRefused(error) ? 'UNAVAILABLE' : error.code];
  if (error instanceof RefusedError) return undefined;
  if (error instanceof CorruptionError)
    return 'keep a copy of the data directory; OPERATIONS.md explains how to recover the node';
  if (error instanceof SnapshotCorruptionError)
    return 'use an older snapshot: the older it is, the larger the jump that a restore needs';
  const onDisk = diskAdvice(error, isSingleNode);
  if (onDisk !== undefined) return onDisk;
  // classic-level names the file and the reason only in a cause.
  if (error instanceof Error && hasCode(error.cause, 'LEVEL_IO_ERROR')) return messageOf(error.cause).trim();
  // Any other failed system call needs no explanation.
  if (error instanceof Error && 'syscall' in error) return undefined;
  return 'this may be a bug; --debug shows where it happened';
}

/** Names the cause and the remedy of a full or failing disk. Returns `undefined` for any other error. */
export function diskAdvice(error: unknown, isSingleNode = false): string | undefined {
  const chain = error instanceof Error ? chainOf(error) : [];
  const fault = DISK_FAULTS.find(({ code, text }) =>
    chain.some((cause) => text.test(cause.message) || hasCode(cause, code)),
  );
  const advice = fault && `${fault.cause} (${fault.code}): ${fault.remedy}`;
  return isSingleNode ? advice?.replace(REPLACE_DISK, RESTORE_NODE) : advice;
}

/** Whether a server could not resolve or bind its own address. A failed gRPC call, in contrast, names an endpoint. */
function isListenFailure(error: unknown): boolean {
  return SeqError.is(error, 'UNAVAILABLE') && endpointOf(error) === undefined && hasListenCause(error);
}

function hasListenCause(error: Error): boolean {
  return chainOf(error).some(
    (cause) => 'syscall' in cause && (cause.syscall === 'listen' || cause.syscall === 'getaddrinfo'),
  );
}

/** Recognises an expired certificate, or that only one side uses TLS. A longer timeout would not help. */
function tlsAdvice(error: unknown): string | undefined {
  if (!SeqError.is(error, 'UNAVAILABLE') && !SeqError.is(error, 'TIMEOUT')) return undefined;
  if (chainOf(error).some(({ message }) => message.includes('certificate has expired')))
    return "the certificate of the node or of its CA has expired: see 'seqctl cert renew --help'";
  const fault = connectionFaultOf(error);
  const override = `give --ca '' to override a context or SEQSVR_CA`;
  if (fault === 'notTls') return `does that port speak TLS at all? if not, leave --ca out, or ${override}`;
  if (fault === 'closed')
    return (
      'the server closed the connection: does the port speak TLS? then give --ca, ' +
      '--cert and --key (--tls-key if the command takes a counter); otherwise the node may be starting or stopping'
    );
  return undefined;
}

/** Whether the last endpoint refused the connection, in which case a longer timeout would not help. */
function isConnectionRefused(error: SeqError): boolean {
  return connectionFaultOf(error) === 'refused' || chainOf(error).some((cause) => hasCode(cause, 'ECONNREFUSED'));
}

function connectionFaultOf(error: SeqError): ConnectionFault | undefined {
  return mainFaultOf(chainOf(error).filter((cause) => SeqError.is(cause)));
}

function withCauses(error: Error): string {
  return chainOf(error)
    .map((cause, depth) => `${depth === 0 ? '' : 'caused by '}${cause.stack ?? cause.message}`)
    .join('\n');
}

/** Lists the error and its causes, outermost first. */
function chainOf(error: Error): Error[] {
  const chain: Error[] = [];
  for (let current: unknown = error; chain.length < CAUSES_MAX && current instanceof Error; current = current.cause)
    chain.push(current);
  return chain;
}
