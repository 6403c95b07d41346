// The parts of the API's responses that the page reads.

export type Tone = "ok" | "warning" | "failed" | "unknown";

export interface Reference {
  apiVersion: string;
  kind: string;
  name: string;
  uid: string;
}

export interface Metadata {
  name: string;
  namespace?: string;
  uid?: string;
  resourceVersion?: string;
  creationTimestamp?: string;
  deletionTimestamp?: string;
  labels?: Record<string, string>;
  annotations?: Record<string, string>;
  ownerReferences?: Reference[];
}

export interface Quantities {
  cpu?: string;
  memory?: string;
}

export interface Container {
  name: string;
  image: string;
  resources?: { limits?: Quantities };
}

export interface Exit {
  exitCode: number;
  reason?: string;
  message?: string;
  finishedAt?: string;
}

export interface ContainerStatus {
  name: string;
  ready: boolean;
  restartCount: number;
  state?: { running?: { startedAt?: string }; terminated?: Exit; waiting?: { reason?: string; message?: string } };
  lastState?: { terminated?: Exit };
}

export interface Selector {
  matchLabels?: Record<string, string>;
  matchExpressions?: { key: string; operator: string; values?: string[] }[];
}

export interface Template {
  $patch?: string;
  metadata?: { labels?: Record<string, string> };
  spec?: { containers?: Container[] };
}

/** Which fields exist depends on the kind. In a custom kind, spec and status can have any shape. */
export interface KubeObject {
  metadata: Metadata;
  /** Of a ControllerRevision, as is data. */
  revision?: number;
  data?: { spec?: { template?: Template } };
  spec?: {
    replicas?: number;
    unschedulable?: boolean;
    paused?: boolean;
    strategy?: { type?: string };
    updateStrategy?: { type?: string; rollingUpdate?: { partition?: number } };
    scaleTargetRef?: Partial<Reference>;
    minReplicas?: number;
    maxReplicas?: number;
    selector?: Selector;
    template?: Template;
    containers?: Container[];
    initContainers?: Container[];
    ephemeralContainers?: Container[];
  };
  status?: {
    conditions?: { type: string; status: string; reason?: string; message?: string }[];
    readyReplicas?: number;
    allocatable?: Quantities;
    containerStatuses?: ContainerStatus[];
    initContainerStatuses?: ContainerStatus[];
    ephemeralContainerStatuses?: ContainerStatus[];
  };
}

export interface Column {
  name: string;
  priority: number;
}

/** A Table, or a plain list from an aggregated API that has no Tables. */
export interface Listing {
  metadata: { resourceVersion?: string };
  columnDefinitions?: Column[] | null;
  rows?: { cells: unknown[]; object: KubeObject }[] | null;
  items?: KubeObject[] | null;
}

export interface Member {
  id: string;
  name: string;
  address: string;
  role: string;
  lastIndex: number;
  appliedIndex: number;
  healthy: boolean;
  detail?: string;
}

export interface ClusterStatus {
  leader: string;
  term: number;
  server: string;
  message?: string;
  members: Member[];
  /** Each server's own view. Only `sheepctl ui` can collect these. */
  servers?: { name: string; term?: number; reaches?: Record<string, boolean> }[];
}
