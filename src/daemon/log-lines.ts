import type { AllocEvent } from '../alloc/events.ts';
import type { AuditEvent } from '../rpc/auth/audit.ts';
import type { StoreEvent } from '../store/events.ts';
import type { Log, LogLevel } from '../telemetry/log.ts';

/** The typed log of a process. Its own write() logs under the `process` component. */
export interface NodeLog extends ComponentLog<'process'> {
  component(name: EventComponent): Log;
  component<Component extends keyof LineDocs>(name: Component): ComponentLog<Component>;
}

/** The log of one component. It accepts only the lines documented for that component. */
export interface ComponentLog<Component extends keyof LineDocs> {
  write<Event extends keyof LineDocs[Component] & string>(
    level: DocOf<Component, Event>['level'],
    event: Event,
    fields: { readonly [Field in DocOf<Component, Event>['fields'][number]]: unknown },
  ): void;
}

/** The components whose lines come from node events. */
type EventComponent = 'store' | 'alloc' | 'audit';

/** The entry of a log line in docs/reference/events.md. The compiler checks every write against it. */
interface LineDoc extends EventDoc<string> {
  readonly level: LogLevel;
}

type LineDocs = typeof LINE_DOCS;
type DocOf<
  Component extends keyof LineDocs,
  Event extends keyof LineDocs[Component],
> = LineDocs[Component][Event] extends infer Doc extends LineDoc ? Doc : never;

/** The entry of a node event in docs/reference/events.md. */
interface EventDoc<Field> {
  readonly when: string;
  /** The fields in addition to time, level, node, component, event and msg, which every line has. */
  readonly fields: readonly Field[];
}

type DocsOf<Event extends { readonly type: string }> = {
  readonly [Type in Event['type']]: EventDoc<Exclude<keyof Extract<Event, { readonly type: Type }>, 'type'>>;
};

/**
 * The log lines that the daemon writes directly, by component. Writing an unlisted line, or different fields, does not
 * compile. Lines that come from node events are listed further down.
 */
export const LINE_DOCS = {
  process: {
    processStarting: {
      level: 'info',
      when: 'The config file was loaded and is valid.',
      fields: ['role', 'config', 'pid'],
    },
    settingDoubted: {
      level: 'warn',
      when: 'A value in the config file is probably a mistake. The node uses it as written. Correct the file.',
      fields: ['at', 'key', 'rule'],
    },
    noCluster: {
      level: 'warn',
      when:
        "A store's data directory holds no cluster. The store waits until you mount its volume, " +
        'restore a snapshot or run `seqctl cluster create`.',
      fields: ['dataDir', 'address', 'advice'],
    },
    passwordIgnored: {
      level: 'warn',
      when: 'A Redis or HTTP client sent a password, which protects nothing on a node without tokens. Logged once.',
      fields: ['advice'],
    },
    adminListening: { level: 'info', when: 'The admin port is listening.', fields: ['address'] },
    gatewayListening: { level: 'info', when: 'A port for applications is open.', fields: ['address', 'protocol'] },
    shareFull: {
      level: 'warn',
      when: 'The node refused a call, because its caller uses its whole share of the resource that `budget` names.',
      fields: ['budget', 'caller', 'leftOutCount'],
    },
    clusterReached: { level: 'info', when: 'A gateway has connected to its cluster.', fields: ['cluster'] },
    clusterUnreachable: {
      level: 'warn',
      when: 'A gateway gets no answer from any node of its cluster.',
      fields: ['error'],
    },
    monotonicityViolated: {
      level: 'error',
      when:
        "The node's internal client received a duplicate number, or a number that is not above " +
        'the result of an already completed call (`earlier`). Investigate immediately.',
      fields: ['uid', 'keySlot', 'seq', 'epoch', 'endpoint', 'earlier', 'leftOutCount'],
    },
    processNoteFailed: {
      level: 'warn',
      when:
        'A file in SEQSVR_RUNTIME_DIR could not be updated. Without it, ' +
        'a restarted process cannot report its crash, so a takeover waits until the lease expires.',
      fields: ['error'],
    },
    awaitingDns: {
      level: 'info',
      when:
        'An AllocSvr has a new IP address. While other AllocSvrs serve, ' +
        'it waits for DNS caches to drop the old address.',
      fields: ['name', 'waitMs'],
    },
    processReady: { level: 'info', when: 'The node is serving.', fields: ['address', 'pid'] },
    processStopping: {
      level: 'info',
      when: 'A signal, the supervisor or a closed stdin asked the node to stop.',
      fields: ['signal'],
    },
    allocRestarting: {
      level: 'warn',
      when: 'An incarnation of the AllocSvr has ended or could not start, and the process starts another.',
      fields: ['error', 'restartInMs'],
    },
    leadershipHandedOver: {
      level: 'info',
      when:
        'A process with both roles transferred the Raft leadership, because it is stopping, ' +
        'its AllocSvr is the only active one, or no other AllocSvr can reach it.',
      fields: ['to'],
    },
    leadershipNotHandedOver: {
      level: 'warn',
      when:
        'A process with both roles failed to transfer the Raft leadership. If the process is stopping, ' +
        'the other stores hold an election.',
      fields: ['error'],
    },
    processStopped: { level: 'info', when: 'The node stopped cleanly.', fields: [] },
    processFailed: {
      level: 'fatal',
      when: 'The process is exiting because of a bug, a storage error or a startup failure.',
      fields: ['error'],
    },
    hangupIgnored: {
      level: 'info',
      when: 'The node ignored SIGHUP because it was started without a terminal, as under nohup.',
      fields: [],
    },
    logLinesLost: {
      level: 'warn',
      when: 'Log lines were lost because of a full disk, a closed terminal or a pipe that was not being read.',
      fields: ['count'],
    },
    tracingFailed: {
      level: 'warn',
      when:
        'The OpenTelemetry SDK threw an error. Spans may be missing; ' +
        'nothing else is affected. Logged once per process.',
      fields: ['error'],
    },
    quarantined: {
      level: 'error',
      when: "The store's data is corrupt, or contradicts that of the others. The store serves only its status.",
      fields: ['reason', 'sinceUnixMs', 'advice'],
    },
    quarantineNotNoted: {
      level: 'error',
      when: 'The store could not record on disk that its data is corrupt. The process exits.',
      fields: ['error'],
    },
    rejoining: {
      level: 'warn',
      when: "At an operator's request, the store set its corrupt data aside and is rejoining as a new member.",
      fields: [],
    },
  },
  arbiter: {
    arbiterHeld: {
      level: 'warn',
      when:
        'The arbiter stopped reassigning sections because too many AllocSvrs went silent together. ' +
        'Repeated while this lasts.',
      fields: ['why'],
    },
    arbiterGoesOn: { level: 'warn', when: 'The arbiter resumed reassigning sections.', fields: ['why'] },
  },
  security: {
    certificateReplaced: {
      level: 'info',
      when: 'Changed certificate files were loaded.',
      fields: ['cert', 'endsAt', 'endsInMs'],
    },
    certificateRefused: {
      level: 'error',
      when: 'The changed certificate files are invalid. The previous certificates stay in use.',
      fields: ['cert', 'reason'],
    },
    rootsReplaced: {
      level: 'warn',
      when:
        'The changed certificate files are still invalid, but the CA file is readable. ' +
        'The node now trusts only the CAs in that file.',
      fields: ['ca'],
    },
    certificatePassedOver: {
      level: 'error',
      when:
        'Part of `ca` or `cert` was unreadable at startup and was skipped. ' +
        'Certificates signed by a skipped CA are rejected.',
      fields: ['ca', 'cert', 'reason'],
    },
    certificateEndsSoon: {
      level: 'warn',
      when:
        'A certificate of the node, a CA or a caller expires soon. Logged daily in its last 30 days, ' +
        'or in the last tenth of its lifetime if that is shorter.',
      fields: ['cert', 'holder', 'endsAt', 'days', 'advice'],
    },
    callerCertificateRejected: {
      level: 'warn',
      when: 'A caller presented an invalid certificate. At most ten different ones are logged each minute.',
      fields: ['holder', 'reason'],
    },
    tokensReplaced: { level: 'info', when: 'The changed token file was loaded.', fields: ['file', 'count'] },
    tokensRefused: {
      level: 'error',
      when: 'The token file is invalid or unreadable. Only the tokens on its valid lines work.',
      fields: ['file', 'reason'],
    },
    addressBlocked: {
      level: 'warn',
      when: 'A gRPC port refuses new connections from an address that keeps violating the protocol.',
      fields: ['address', 'leftOutCount'],
    },
    resetFlood: {
      level: 'warn',
      when: 'A gRPC port has closed a connection that cancelled thousands of calls within seconds.',
      fields: ['address', 'leftOutCount'],
    },
    handshakeRefused: { level: 'debug', when: 'A TLS connection was refused.', fields: ['port', 'reason'] },
  },
  supervisor: {
    workerServes: { level: 'info', when: 'A restarted worker is serving.', fields: ['worker', 'pid'] },
    workerGone: { level: 'error', when: 'A worker exited unexpectedly.', fields: ['worker', 'how', 'restartInMs'] },
    deathReported: {
      level: 'info',
      when:
        'The stores were notified that this incarnation exited, ' +
        'so the arbiter need not wait for its lease to expire.',
      fields: ['allocId', 'incarnation', 'tookMs'],
    },
    deathNotReported: {
      level: 'warn',
      when: 'The stores could not be notified of an exit. The arbiter waits for the lease to expire.',
      fields: ['allocId', 'incarnation', 'error'],
    },
  },
} as const satisfies Readonly<Record<string, Readonly<Record<string, LineDoc>>>>;

/** The events of a StoreSvr (component `store`). The compiler requires an entry for each. */
export const STORE_EVENT_DOCS: DocsOf<StoreEvent> = {
  roleChanged: { when: "The store's Raft role, term or known leader changed.", fields: ['role', 'term', 'leaderId'] },
  leaderReady: {
    when: 'The leader applied an entry of its own term, so it can now serve reads and run the arbiter.',
    fields: ['term'],
  },
  confChanged: { when: 'The members of the Raft group changed.', fields: ['index', 'confState'] },
  snapshotInstalled: { when: "A snapshot replaced the store's log and state.", fields: ['index', 'term'] },
  snapshotUnreadable: { when: 'A snapshot from a peer was unreadable and was discarded.', fields: [`from`, 'index'] },
  written: { when: 'A write to the Raft log was synced to disk.', fields: ['entryCount', 'tookMs'] },
  diskStalled: {
    when:
      'A write has been pending for longer than an election timeout. ' +
      'If this store leads and a quorum of the others is faster, it transfers the leadership.',
    fields: ['forMs', 'isLeader'],
  },
  lateTick: { when: 'A Raft tick ran late because the event loop was delayed.', fields: ['lateMs'] },
  started: { when: 'The store loaded its data and is serving.', fields: ['nodeUuid', 'lastIndex', 'appliedIndex'] },
  peerUp: { when: 'A stream to a peer opened.', fields: ['peerId', 'lane'] },
  peerDown: { when: 'A stream to a peer broke, or could not be opened.', fields: ['peerId', 'lane', 'why'] },
  peerSlow: {
    when: 'The stream to a peer is full. Messages are dropped until the peer reads again.',
    fields: ['peerId', 'lane'],
  },
  peerDropped: {
    when: 'Messages to a peer were dropped. Logged immediately, then at most once a minute with a count.',
    fields: ['peerId', 'lane', 'why', 'count'],
  },
  peerRefused: {
    when: 'A peer or one of its streams was rejected. Throttled like `peerDropped`.',
    fields: ['nodeId', 'reason', 'why', 'count'],
  },
  badMessage: {
    when: 'An accepted peer sent an invalid message, which was dropped. Throttled like `peerDropped`.',
    fields: ['peerId', 'why', 'count'],
  },
  snapshotRefused: {
    when: 'A snapshot from a peer failed validation. Throttled like `peerDropped`.',
    fields: ['peerId', 'why', 'count'],
  },
  snapshotSending: {
    when: 'The leader began sending a snapshot to a member that is far behind.',
    fields: ['peerId', 'index', 'totalBytes'],
  },
  snapshotSent: {
    when: 'A snapshot was delivered to a member.',
    fields: ['peerId', 'index', 'totalBytes', 'attemptCount', 'tookMs'],
  },
  snapshotFailed: {
    when: 'A snapshot could not be delivered. Raft will retry.',
    fields: ['peerId', 'index', 'totalBytes', 'attemptCount', 'why'],
  },
  snapshotReceived: {
    when: 'A snapshot was received, verified and passed to Raft.',
    fields: ['peerId', 'index', 'totalBytes'],
  },
  ceilingsFolded: {
    when:
      'Too many keys of a section had a ceiling of their own, ' +
      'so the lowest were merged into the ceiling that its keys share. ' +
      'The other keys jump to that ceiling after a crash.',
    fields: ['section', 'ceilingCount', 'formerMaxSeq', 'maxSeq'],
  },
  backupSent: {
    when: 'An operator downloaded a snapshot of the cluster.',
    fields: ['index', 'totalBytes', 'takenAtMs'],
  },
  removedFromCluster: {
    when: 'A member reported that this store was removed from the cluster. The store stops.',
    fields: ['by'],
  },
  settingIgnored: {
    when:
      'The config file differs from a setting that was fixed when the cluster was created. ' +
      "The cluster's value applies.",
    fields: ['setting', 'committed', 'configured'],
  },
  initialised: { when: 'The cluster was bootstrapped.', fields: ['clusterId', 'sectionCount'] },
  allocRegistered: {
    when: 'A new incarnation of an AllocSvr registered and superseded its earlier incarnations.',
    fields: ['allocId', 'incarnation', 'address'],
  },
  memberKnown: {
    when: "A member's data directory id and address were committed.",
    fields: ['nodeId', 'nodeUuid', 'peerAddress'],
  },
  memberAdded: { when: 'A member was added as a learner.', fields: ['nodeId', 'name', 'nodeUuid'] },
  memberPromoted: { when: 'A learner was promoted to voter.', fields: ['nodeId'] },
  memberReplacing: {
    when: 'One change of the Raft group makes `nodeId` a voter and removes `oldId`.',
    fields: ['nodeId', 'oldId'],
  },
  memberRemoved: { when: 'A member was removed. Its data directory can never be used again.', fields: ['nodeId'] },
  stateDiffers: {
    when:
      'Another replica has a different state at the same log index, ' +
      'and it is unclear which is wrong. An alarm is raised.',
    fields: [`from`, 'index'],
  },
  dataDeleted: {
    when: 'A file of the data directory is gone. The store raises an alarm, and repeats this line every 10 s.',
    fields: ['path'],
  },
  levelRaised: {
    when: 'The cluster level was raised. Versions that do not support it are rejected from now on.',
    fields: ['level', 'reason'],
  },
  countersJumped: {
    when: "Every counter jumped by the amount in `bump`, because the leader's data may be an old copy.",
    fields: ['age', 'jumpRate', 'bump'],
  },
  dataAgeDoubted: { when: "By the leader's clock, its data is from the future, or over a year old.", fields: ['why'] },
  fileNotUpdated: {
    when: 'An auxiliary file, which `why` names, could not be saved or removed. The store keeps serving.',
    fields: ['why'],
  },
  levelHeld: {
    when: 'An operator stopped the cluster level from rising, so that a rollback stays possible.',
    fields: ['reason'],
  },
  levelReleased: { when: 'An operator allowed the cluster level to rise again.', fields: ['reason'] },
  allocDraining: {
    when: 'An AllocSvr is draining: it hands off its sections and receives no new ones.',
    fields: ['allocId', 'incarnation'],
  },
  sectionsAssigned: {
    when: 'The arbiter assigned sections to an owner.',
    fields: ['sectionCount', 'reason', 'version', 'cause'],
  },
  movePlanned: {
    when: 'The arbiter planned to move sections. Their owner keeps serving them until the handoff.',
    fields: ['sectionCount', 'reason', 'version', 'cause'],
  },
  sectionsReleased: { when: 'An owner released sections.', fields: ['allocId', 'releasedCount', 'refusedCount'] },
  commandRefused: {
    when: 'The state machine rejected a log entry. The state is unchanged.',
    fields: ['command', 'code', 'why'],
  },
};

/** The events of an AllocSvr (component `alloc`). `leftOutCount` counts the repeats suppressed since the last line. */
export const ALLOC_EVENT_DOCS: DocsOf<AllocEvent> = {
  registered: { when: 'This incarnation registered with the stores.', fields: ['clusterId', 'incarnation'] },
  registerFailed: {
    when: 'The stores were unreachable or rejected the registration. The AllocSvr retries.',
    fields: ['error'],
  },
  leaseRenewed: { when: 'The lease was renewed.', fields: ['leftMs', 'tookMs'] },
  renewalFailed: {
    when: 'A renewal failed. The lease expires in `leftMs`.',
    fields: ['error', 'leftMs', 'leftOutCount'],
  },
  leaseLost: {
    when: 'The lease expired, or the process stalled. The AllocSvr stops serving until a renewal succeeds.',
    fields: [],
  },
  leaseRegained: { when: 'The AllocSvr holds a lease again.', fields: ['afterMs'] },
  renewalsSpedUp: {
    when:
      "The cluster's lease is too short for the configured renewal interval. " +
      'The AllocSvr renews every `everyMs` instead.',
    fields: ['leaseMs', 'everyMs'],
  },
  clockJumped: {
    when:
      "One of this machine's clocks jumped relative to the others. " +
      'The AllocSvr stops serving until a renewal sent after the jump succeeds.',
    fields: ['kind', 'ms'],
  },
  eventLoopLagged: {
    when:
      'The event loop was blocked, or the process paused, ' +
      'for longer than the lease margin. The AllocSvr keeps serving while its lease lasts.',
    fields: ['ms', 'leftOutCount'],
  },
  watchEnded: {
    when: 'The stream of routing table updates ended. The AllocSvr reopens it.',
    fields: ['error', 'leftOutCount'],
  },
  tableAdopted: {
    when: 'The AllocSvr switched to a newer routing table.',
    fields: ['version', 'lostCount', 'ownedCount'],
  },
  maxSeqRaised: {
    when: 'The stores committed a higher ceiling for a section.',
    fields: ['section', 'epoch', 'maxSeq', 'tookMs'],
  },
  raiseFailed: {
    when: 'A request to raise a ceiling failed. The AllocSvr retries.',
    fields: ['sectionCount', 'error', 'leftOutCount'],
  },
  raiseRefused: {
    when: 'The stores refused to raise a ceiling, because the AllocSvr no longer owns the section.',
    fields: ['section', 'epoch', 'error'],
  },
  windowEmpty: {
    when:
      'A counter has reached its ceiling, so a call waits until the ceiling is raised. ' +
      'This does not happen under a steady load.',
    fields: ['section', 'epoch', 'leftOutCount'],
  },
  floorAboveCurrent: {
    when:
      'A caller reported a higher number than this owner has allocated. ' +
      'Either the caller is wrong or the section has a second owner. Investigate immediately.',
    fields: ['section', 'epoch', 'floor', 'current', 'leftOutCount'],
  },
  handoffInstalled: {
    when: "A section's exact counters arrived from its previous owner, so no uid jumps.",
    fields: ['section', 'epoch', `from`, 'pageCount', 'tookMs'],
  },
  handoffFellBack: {
    when: "A section's counters did not arrive from its previous owner, so all of them jump to its highest number.",
    fields: ['section', 'epoch', `from`, 'tookMs'],
  },
  handoffUnfinished: {
    when:
      'A handoff of sections did not finish. If `stage` is `move`, ' +
      'a clean stop ran out of time or no next owner connected for 5 s, ' +
      'so the remaining sections are released without their counters. ' +
      'Otherwise the stores (`release`) or the next owner (`fetch`) did not respond in time. Counters may jump.',
    fields: ['stage', 'sectionCount'],
  },
  handoffBroken: {
    when: 'A handoff stream from another AllocSvr broke. The receiver retries.',
    fields: ['address', 'error', 'leftOutCount'],
  },
  countersSaved: {
    when: 'The AllocSvr stopped cleanly and saved its counters to a file, because no other AllocSvr took them.',
    fields: ['sectionCount', 'bytes'],
  },
  countersFound: {
    when: 'The AllocSvr found counters that an earlier incarnation had saved.',
    fields: ['sectionCount'],
  },
  countersNotSaved: {
    when: "The counters could not be saved. Each of them jumps to its section's highest number.",
    fields: ['sectionCount', 'why'],
  },
  storesNotSaved: {
    when: 'The current store addresses could not be saved. The next start uses the addresses in the config file.',
    fields: ['why'],
  },
  countersRefused: {
    when:
      'The counters file is invalid, so uids will jump. With `isHarmless`, the file only belongs to another cluster, ' +
      'as after a restore, or could not be deleted.',
    fields: ['why', 'isHarmless'],
  },
  ownershipConfirmed: {
    when: 'The stores confirmed ownership for a round of STRICT calls.',
    fields: ['callCount', 'sectionCount', 'tookMs'],
  },
  confirmationFailed: {
    when: 'An ownership confirmation failed, and so did the STRICT calls that waited for it.',
    fields: ['callCount', 'error', 'leftOutCount'],
  },
  sectionsSealed: {
    when: 'The AllocSvr stopped serving some sections, so that their counters are final and can be handed off.',
    fields: ['sectionCount'],
  },
  sectionsReleased: {
    when: 'The AllocSvr gave up sections. Each goes to its next owner, if one was planned.',
    fields: ['releasedCount', 'refusedCount'],
  },
  reservationExpired: {
    when:
      'A writer neither settled nor cancelled its number, so readers waited for the write timeout. ' +
      '`seqctl seq stable --key` prints the `keySlot` of a key.',
    fields: ['uid', 'keySlot', 'seq', 'caller', 'leftOutCount'],
  },
  reservationLate: {
    when: 'A writer settled or cancelled its number after the write timeout, so its record is late or has failed.',
    fields: ['uid', 'keySlot', 'seq', 'caller', 'tookMs', 'leftOutCount'],
  },
  largeAdvance: {
    when: 'An `advance` skipped more than a million numbers. This line has the component `audit` instead of `alloc`.',
    fields: ['uid', 'keySlot', 'who', 'requestedBy', 'before', 'after', 'leftOutCount'],
  },
  drainFailed: { when: 'The AllocSvr could not notify the stores that it is draining.', fields: ['error'] },
  releaseFailed: { when: 'Sections could not be released. The AllocSvr retries.', fields: ['error', 'leftOutCount'] },
  fatal: {
    when: 'This incarnation cannot continue safely. The process exits, unless `allocRestarting` follows.',
    fields: ['error'],
  },
};

/** The record of administrative actions (component `audit`). */
export const AUDIT_EVENT_DOCS: DocsOf<AuditEvent> = {
  audit: {
    when: 'An administrative call that changes the cluster completed or was denied.',
    fields: ['method', 'who', 'role', `from`, 'request', 'arguments', 'outcome', 'details'],
  },
};
