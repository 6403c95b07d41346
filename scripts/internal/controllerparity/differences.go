package controllerparity

// Difference is a deliberate difference from Kubernetes' controllers. It must do a user good, or be one of the
// results that a race has in Kubernetes too.
type Difference struct {
	// Name is the key of its predicates in the comparison.
	Name string
	// What and Why are its row in cmd/docs/kubernetes.md.
	What, Why string
	// ByChance is set if a race decides whether any sequence shows it.
	ByChance bool
}

// Differences are all that the comparison accepts.
var Differences = []Difference{
	{
		Name: "stuck-pod",
		What: "A StatefulSet's rollout replaces a pod of an earlier template that [has failed or is long " +
			"overdue](rollouts.md#statefulsets), except below the partition. Kubernetes waits until somebody " +
			"deletes it.",
		Why: "A corrected template takes effect without a manual deletion.",
	}, {
		Name: "fresh-daemon",
		What: "A DaemonSet's rollout waits for an old pod that is ready, but not yet for `minReadySeconds`. " +
			"Kubernetes replaces it at once.",
		Why: "Raising `minReadySeconds` together with the template would stop the pods of all nodes at the same " +
			"time.",
	}, {
		Name: "manual-job",
		What: "A CronJob's `status.active` lists the Jobs from `create job --from` too, and `Forbid` waits for " +
			"them. Kubernetes starts the scheduled Job beside them. `Replace` leaves them running in both.",
		Why: "`Forbid` is for work that must not run twice at once, whoever has started it.",
	}, {
		Name: "no-metric",
		What: "While an autoscaler gets no metric, its `desiredReplicas` is the current number, and each entry of " +
			"`currentMetrics` has its `type`. Kubernetes keeps the earlier number, which may be 0, and leaves the " +
			"type empty.",
		Why: "The status would announce a scaling that nobody intends, and would not say which metric is missing.",
	}, {
		Name: "metric-writes",
		What: "An autoscaler's `currentMetrics` changes only when a value has moved by a tenth of its target, and " +
			"is empty while the workload is missing. Kubernetes writes each change, and keeps the last values. An " +
			"inactive autoscaler keeps its last conditions in both, and they may differ.",
		Why: "Each write is an entry in the servers' log. Old values would look current.",
	}, {
		Name: "owned-pods",
		What: "An autoscaler measures the pods that its workload owns. Kubernetes measures all that the selector " +
			"matches.",
		Why: "The pods of a released ReplicaSet or of another workload say nothing about this one.",
	}, {
		Name: "budget-counts",
		What: "If a budget with a percentage or `maxUnavailable` selects pods of a Job or a DaemonSet beside those " +
			"of a scalable workload, it counts only the latter. Kubernetes reports `SyncFailed`, and allows no " +
			"disruption. Without a scalable workload both do that, but Shepherd keeps the counts current. With a " +
			"number as `minAvailable`, `expectedPods` leaves out finished pods.",
		Why: "A backup Job with its application's labels blocks no drain. `volume move` and `cluster reboot` can " +
			"tell that a budget will never let a pod go.",
	}, {
		Name: "ties",
		What: "A DaemonSet takes its nodes in the order of their names, and names decide between pods that are " +
			"otherwise equal. Kubernetes chooses by chance.",
		Why: "A new leader continues with the same pods, and stops no others.",
	}, {
		Name: "daemon-history",
		What: "A DaemonSet keeps the newest `revisionHistoryLimit` revisions that no pod uses. Kubernetes counts " +
			"those in use too, so it may delete a newer revision and keep an older one. It also deletes none " +
			"while a quota refuses its pods.",
		Why: "`rollout undo` needs the previous revision.",
	}, {
		Name: "adopted-daemon",
		What: "A DaemonSet that has adopted pods tells their template by its hash. Kubernetes also takes a pod for " +
			"updated if its former owner had the same number of template changes.",
		Why: "The rollout would report success, and leave the old pods running.",
	}, {
		Name: "no-delay",
		What: "A DaemonSet's status shows a new `NoSchedule` taint, a Service drops an unready pod that has ended, " +
			"and a StatefulSet replaces its deleted revision, all at once. `Recreate` goes on although a finished " +
			"or a new pod exists. Kubernetes does those things at the next change of the object.",
		Why: "The result is the same, only earlier.",
	}, {
		Name: "removed-selector",
		What: "When a Service loses its selector, its Endpoints keep their addresses and become the user's, and its " +
			"slices follow them. Kubernetes also keeps the former slices, which nothing updates any more.",
		Why: "The addresses in those slices would get traffic even after the user has replaced them.",
	}, {
		Name: "namespace",
		What: "The deletion of a namespace deletes its workloads together with their pods, and reports pods that " +
			"are still stopping as `NamespaceContentRemaining`. Kubernetes keeps the workloads until then, and " +
			"may report `NamespaceDeletionContentFailure`.",
		Why: "A workload that has lost its pods would look like an outage, and its Jobs would fail. Waiting for a " +
			"pod is no failure.",
	}, {
		Name: "progress-reason",
		What: "While a rollout goes on, the reason of a true `Progressing` condition may be `ReplicaSetUpdated` " +
			"where Kubernetes has `FoundNewReplicaSet` or `NewReplicaSetCreated`, or the reverse.",
		Why: "In Kubernetes it depends on the order of two controllers' writes.",
	}, {
		Name: "scaled-replica-set",
		What: "A Deployment undoes the scaling of its ReplicaSet before any pod is deleted. In Kubernetes the pods " +
			"may go first.",
		Why: "Healthy pods keep running.",
	}, {
		Name: "on-delete",
		What: "With `OnDelete`, a StatefulSet's `currentRevision` follows when all pods are updated and ready. In " +
			"Kubernetes it stays.",
		Why: "Tools compare it with `updateRevision` to see whether the rollout is over.",
	}, {
		Name: "stopping-replica-set",
		What: "An old ReplicaSet stays beyond `revisionHistoryLimit` until its pods have stopped. Kubernetes " +
			"deletes it before.",
		Why: "A later `Recreate` must still wait for those pods.",
	}, {
		Name: "paused-failure",
		What: "A paused Deployment's `ReplicaFailure` follows its ReplicaSets. In Kubernetes it stays as it was.",
		Why:  "The condition would name a failure that is over, or miss a new one.",
	}, {
		Name: "claims-with-pod",
		What: "A StatefulSet creates a pod and its claims together. If a quota refuses the pod, Kubernetes creates " +
			"the claims anyway.",
		Why: "No storage is provisioned for a pod that does not exist.",
	}, {
		Name: "tainted-node",
		What: "A DaemonSet's rollout leaves out the nodes that take no new pod of it. Kubernetes deletes an old pod " +
			"there despite a `NoSchedule` taint, and waits for pods there that are stopping.",
		Why: "The deleted pod would get no successor.",
	}, {
		Name: "taint-race",
		What: "A DaemonSet's pod on a node with a new `NoExecute` taint may lack the condition `DisruptionTarget`, " +
			"or have it.",
		Why:      "In both, it depends on whether the DaemonSet or the eviction deletes the pod first.",
		ByChance: true,
	}, {
		Name: "overloaded",
		What: "An autoscaler does not scale down while the usage is above its target. Kubernetes may, if a quota " +
			"keeps most pods away.",
		Why: "The pods that exist are overloaded already.",
	}, {
		Name: "stuck-quota",
		What: "A pod that is stuck after its grace period leaves a quota's usage at once. In Kubernetes that takes " +
			"up to 5 minutes.",
		Why: "Its replacement can start sooner.",
	}, {
		Name: "deleted-node",
		What: "The pods of a deleted node go together. Kubernetes removes them one by one, so an ordered " +
			"StatefulSet may create a higher pod before it misses a lower one.",
		Why: "The order of the pods holds.",
	},
}
