package controllerparity

// Difference is a deliberate difference from Kubernetes' controllers.
type Difference struct {
	// What and Why are its row in cmd/docs/kubernetes.md.
	What, Why string
	// Results are the pairs of results that it explains.
	Results []Results
	// ByChance is set if a race decides whether any sequence shows it.
	ByChance bool
}

// Results are regular expressions. The first three must match their whole text.
type Results struct {
	// Field is "KIND/NAME FIELD". The field "exists" is "true" or empty.
	Field string
	// Kubernetes and Shepherd are the field's values. That of an absent field is empty.
	Kubernetes, Shepherd string
	// The others are optional, and must match a part of their text. After is for the steps so far, one per line.
	// Object is for "FIELD=VALUE..." of that object in Kubernetes, and While for all its objects, one per line.
	After, Object, While string
	// Same, if set, is an object that must be equal in both clusters.
	Same string
	// Diverges is set if the clusters have other objects from then on. The comparison of the sequence ends there.
	Diverges bool
}

const (
	autoscaler  = `HorizontalPodAutoscaler/web `
	budget      = `PodDisruptionBudget/web `
	claimOwners = `PersistentVolumeClaim/data-web-\d owners`
	claimOwner  = `(StatefulSet/web|Pod/web-\d)`
	// unready matches the fields of a pod that is neither ready nor finished.
	unready     = `phase=(Pending|Running) revision=`
	progressing = `True/(ReplicaSetUpdated|FoundNewReplicaSet|NewReplicaSetCreated)`
	// These match steps. The last one requires that no later step has set a selector.
	handwritten    = `^(create Endpoints|patch Service.*selector: null)(?s:.*)^delete Service`
	adoptedDaemons = `^delete DaemonSet/web Orphan(?s:.*)^create DaemonSet`
	shortHistory   = `DaemonSet/web .*revisionHistoryLimit: 1`
	noSelector     = `^patch Service/web .*selector: null.*(\n([^p].*|patch [^S].*|patch St.*|patch Service/web \{spec: \{(p|selector: null).*))*\z`
)

// Differences are all that the comparison accepts.
var Differences = []Difference{
	{
		What: "A StatefulSet's rollout replaces pods of an earlier template that are not ready, except below the " +
			"partition. Kubernetes waits until somebody deletes them.",
		Why: "A corrected template takes effect without a manual deletion.",
		Results: []Results{
			{
				Field: `Pod/web-\d+ revision`, Kubernetes: `web@\w+`, Shepherd: `web@\w+`, Object: unready,
				Diverges: true,
			},
			{
				Field: `Pod/web-\d+ deleting`, Kubernetes: ``, Shepherd: `true`, Object: unready,
				After: `^hold - true`, Diverges: true,
			},
		},
	}, {
		What: "A DaemonSet's rollout waits for an old pod that is ready, but not yet for `minReadySeconds`. " +
			"Kubernetes replaces it at once.",
		Why: "Raising `minReadySeconds` together with the template would stop the pods of all nodes at the same " +
			"time.",
		Results: []Results{{
			Field: `Pod/web@fresh\d+-\w(~2)? exists`, Kubernetes: ``, Shepherd: `true`,
			While: `^DaemonSet/.*minReadySeconds=3600`, Diverges: true,
		}},
	}, {
		What: "A CronJob's `status.active` lists the Jobs from `create job --from` too, and `Forbid` waits for " +
			"them. Kubernetes starts the scheduled Job beside them. `Replace` leaves them running in both.",
		Why: "`Forbid` is for work that must not run twice at once, whoever has started it.",
		Results: []Results{
			{Field: `CronJob/web active`, Kubernetes: `(\[web-run[^m]*\])?`, Shepherd: `\[manual-?\d?( [\w-]+)*\]`},
			{
				Field: `CronJob/web lastScheduleTime`, Kubernetes: `run\d+`, Shepherd: `run\d+`,
				After: `Forbid(?s:.*)^trigger|^trigger(?s:.*)Forbid`, Diverges: true,
			},
		},
	}, {
		What: "While an autoscaler gets no metric, its `desiredReplicas` is the current number, and each entry of " +
			"`currentMetrics` has its `type`. Kubernetes keeps the earlier number, which may be 0, and leaves " +
			"the type empty.",
		Why: "The autoscaler does not intend to scale, and `type` is a required field.",
		Results: []Results{
			{Field: autoscaler + `currentMetrics.0.type`, Kubernetes: ``, Shepherd: `(Container)?Resource`},
			{
				Field: autoscaler + `desiredReplicas`, Kubernetes: `\d?`, Shepherd: `\d`,
				Object: `ScalingActive=False/FailedGet`,
			},
		},
	}, {
		What: "An autoscaler's `currentMetrics` changes only when a value has moved by a tenth of its target, and " +
			"is empty while the workload is missing. Kubernetes writes each change, and keeps the last values. " +
			"An inactive autoscaler keeps its last conditions in both, and they may differ.",
		Why: "Each write is an entry in the servers' log. Old values would look current.",
		Results: []Results{
			{
				Field: autoscaler + `currentMetrics\S+`, Kubernetes: `\w+`, Shepherd: ``,
				Object: `AbleToScale=False/FailedGetScale`,
			},
			{
				Field: autoscaler + `Scaling(Active|Limited)`, Kubernetes: `\S+`, Shepherd: `\S+`,
				Object: `AbleToScale=False/FailedGetScale`,
			},
			{Field: autoscaler + `ScalingLimited`, Kubernetes: `\S+`, Shepherd: `\S+`, Object: `ScalingActive=False`},
			{Field: autoscaler + `currentMetrics\S+average\w+`, Kubernetes: `\d*m?`, Shepherd: `\d*m?`},
		},
	}, {
		What: "An autoscaler measures the pods that its workload owns. Kubernetes measures all that the selector " +
			"matches.",
		Why: "The pods of a released ReplicaSet or of another workload say nothing about this one.",
		Results: []Results{{
			Field: autoscaler + `(ScalingLimited|desiredReplicas|ScalingActive)`, Kubernetes: `\S+`, Shepherd: `\S+`,
			After: `^patch (ReplicaSet|Pod).*app: |^delete ReplicaSet.*Orphan`, Diverges: true,
		}},
	}, {
		What: "A budget with a percentage or `maxUnavailable`, whose pods have an owner without replicas, counts " +
			"its healthy pods and reports `InsufficientPods`. Kubernetes reports `SyncFailed`, and stops " +
			"counting. Both allow no disruption. `expectedPods` leaves out finished pods, which Kubernetes " +
			"includes.",
		Why: "An eviction counts the pods itself, so it does not depend on a status that has failed.",
		Results: []Results{
			{Field: budget + `DisruptionAllowed`, Kubernetes: `False/SyncFailed`, Shepherd: `False/InsufficientPods`},
			{
				Field: budget + `(currentHealthy|desiredHealthy|expectedPods)`, Kubernetes: `\d?`, Shepherd: `\d?`,
				Object: `SyncFailed`,
			},
			{Field: budget + `stale`, Kubernetes: `true`, Shepherd: ``, Object: `SyncFailed`},
			{
				Field: budget + `(desiredHealthy|expectedPods)`, Kubernetes: `\d`, Shepherd: `\d?`,
				While: `phase=(Succeeded|Failed)`,
			},
		},
	}, {
		What: "A retention policy of `Delete` makes the StatefulSet or its pod an owner of a claim, but not its " +
			"controller. A claim that is being deleted keeps its owners when the policy changes.",
		Why: "The claim may have another controller, and then stays until that is gone too.",
		Results: []Results{
			{
				Field: claimOwners, Kubernetes: `\[` + claimOwner + `\]`,
				Shepherd: `\[` + claimOwner + `\(no controller\)\]`,
			},
			{
				Field: claimOwners, Kubernetes: ``, Shepherd: `\[` + claimOwner + `\(no controller\)\]`,
				Object: `deleting=true`,
			},
			{Field: claimOwners, Kubernetes: `\[` + claimOwner + `\]`, Shepherd: ``, Object: `deleting=true`},
		},
	}, {
		What: "A DaemonSet takes its nodes in the order of their names, and names decide between pods that are " +
			"otherwise equal. Kubernetes chooses by chance.",
		Why: "A new leader must come to the same decision.",
		Results: []Results{
			{
				Field: `Pod/web@\w+-[bc](~2)? exists`, Kubernetes: `true`, Shepherd: ``, Same: "DaemonSet/web",
				While: `^DaemonSet/`, Diverges: true,
			},
			{
				Field: `Pod/web-\d@job exists`, Kubernetes: `true`, Shepherd: ``, Same: "Job/web",
				After: `parallelism.*\z`, Diverges: true,
			},
			{
				Field: `Pod/web-\d@job node`, Kubernetes: `\w`, Shepherd: ``, Same: "Job/web", After: `hostport`,
				Diverges: true,
			},
			{
				Field: `Pod/web-\d exists`, Kubernetes: `true`, Shepherd: ``,
				Same: "StatefulSet/web", After: `Parallel`, While: `^ResourceQuota/`, Diverges: true,
			},
		},
	}, {
		What: "A DaemonSet keeps the newest `revisionHistoryLimit` revisions that no pod uses. Kubernetes counts " +
			"those in use too, so it may delete a newer revision and keep an older one. It also deletes none " +
			"while a quota refuses its pods.",
		Why: "`rollout undo` needs the previous revision.",
		Results: []Results{
			{
				Field: `ControllerRevision/\S+ exists`, Kubernetes: ``, Shepherd: `true`, After: shortHistory,
				Diverges: true,
			},
			{
				Field: `ControllerRevision/\S+ exists`, Kubernetes: `true`, Shepherd: ``,
				After: `revisionHistoryLimit: [01]`, While: `^DaemonSet/(?s:.*)^ResourceQuota/`, Diverges: true,
			},
		},
	}, {
		What: "A DaemonSet that has adopted pods tells their template by its hash. Kubernetes also takes a pod " +
			"for updated if its former owner had the same number of template changes.",
		Why: "The rollout would report success, and leave the old pods running.",
		Results: []Results{{
			Field: `Pod/web@\w+-\w exists`, Kubernetes: `true`, Shepherd: ``,
			After: adoptedDaemons, While: `^DaemonSet.*updatedNumberScheduled`, Diverges: true,
		}, {
			Field: `DaemonSet/web updatedNumberScheduled`, Kubernetes: `\d`, Shepherd: `\d?`,
			After: adoptedDaemons, Diverges: true,
		}},
	}, {
		What: "A DaemonSet's status shows a new `NoSchedule` taint, a Service drops an unready pod that has " +
			"ended, and a StatefulSet replaces its deleted revision, all at once. `Recreate` goes on although a " +
			"finished or a new pod exists. Kubernetes does those things at the next change of the object.",
		Why: "The result is the same, only earlier.",
		// For the first three, the test makes that change.
		Results: []Results{{
			Field: `Deployment/web revision`, Kubernetes: `\d`, Shepherd: `\d`,
			After: `Recreate`, While: `^Pod/.*phase=(Failed|Succeeded)`, Diverges: true,
		}, {
			Field: `Deployment/web updatedReplicas`, Kubernetes: `\d`, Shepherd: `\d`,
			After: `^patch.*Recreate.*\z`, Diverges: true,
		}},
	}, {
		What: "When a Service loses its selector, its Endpoints keep their addresses and become the user's, and " +
			"its slices follow them. Kubernetes also keeps the former slices, which nothing updates any more.",
		Why: "The addresses in those slices would get traffic even after the user has replaced them.",
		Results: []Results{
			{
				Field: `EndpointSlice/web endpoints`, Kubernetes: `\[.*(Pod/|gone).*\]`, Shepherd: `\[.+\]`,
				After: noSelector,
			},
			{Field: `EndpointSlice/web exists`, Kubernetes: `true`, Shepherd: ``, After: noSelector},
		},
	}, {
		What: "Handwritten Endpoints stay when their Service is deleted. Kubernetes deletes them.",
		Why:  "They are the user's own object, and some programs use Endpoints without a Service.",
		Results: []Results{
			{Field: `Endpoints/web exists`, Kubernetes: ``, Shepherd: `true`, After: handwritten},
			{
				Field: `Step response`, Kubernetes: `404`, Shepherd: `ok`,
				After: handwritten + `(?s:.*)^\w+ Endpoints/.*\z`,
			},
		},
	}, {
		What: "The deletion of a namespace deletes its workloads together with their pods, and reports pods that " +
			"are still stopping as `NamespaceContentRemaining`. Kubernetes keeps the workloads until then, and " +
			"may report `NamespaceDeletionContentFailure`.",
		Why: "The workloads could only try in vain to replace the pods, and waiting is no failure.",
		Results: []Results{{
			Field: `Namespace/ NamespaceDeletionContentFailure`, Kubernetes: `True/ContentDeletionFailed`,
			Shepherd: `False/ContentDeleted`, While: `^Pod/.*deleting=true`, Diverges: true,
		}, {
			Field: `Namespace/ NamespaceContentRemaining`, Kubernetes: `False/ContentRemoved`,
			Shepherd: `True/SomeResourcesRemain`, While: `^Pod/.*deleting=true`, Diverges: true,
		}},
	}, {
		What: "While a rollout goes on, the reason of a true `Progressing` condition may be `ReplicaSetUpdated` " +
			"where Kubernetes has `FoundNewReplicaSet` or `NewReplicaSetCreated`, or the reverse.",
		Why:     "In Kubernetes it depends on the order of two controllers' writes.",
		Results: []Results{{Field: `Deployment/web Progressing`, Kubernetes: progressing, Shepherd: progressing}},
	}, {
		What: "A Deployment undoes the scaling of its ReplicaSet before any pod is deleted. In Kubernetes the " +
			"pods may go first.",
		Why: "One controller plans both from the same state.",
		Results: []Results{{
			Field: `ReplicaSet/\S+ readyReplicas`, Kubernetes: `\d?`, Shepherd: `\d`,
			After: `^scale ReplicaSet/.*\z`, Diverges: true,
		}},
	}, {
		What: "With `OnDelete`, a StatefulSet's `currentRevision` follows when all pods are updated and ready. In " +
			"Kubernetes it stays.",
		Why: "Tools compare it with `updateRevision` to see whether the rollout is over.",
		Results: []Results{{
			Field: `StatefulSet/web currentRevision`, Kubernetes: `web@\w+`, Shepherd: `web@\w+`,
			After: `OnDelete`, Diverges: true,
		}},
	}, {
		What: "An old ReplicaSet stays beyond `revisionHistoryLimit` until its pods have stopped. Kubernetes " +
			"deletes it before.",
		Why: "A later `Recreate` must still wait for those pods.",
		Results: []Results{{
			Field: `ReplicaSet/\S+ exists`, Kubernetes: ``, Shepherd: `true`,
			After: `revisionHistoryLimit: [01]`, While: `^Pod/.*deleting=true.*owners=\[gone\]`, Diverges: true,
		}},
	}, {
		What: "A paused Deployment's `ReplicaFailure` follows its ReplicaSets. In Kubernetes it stays as it was.",
		Why:  "The condition would name a failure that is over, or miss a new one.",
		Results: []Results{{
			Field: `Deployment/web ReplicaFailure`, Kubernetes: `(True/FailedCreate)?`,
			Shepherd: `(True/FailedCreate)?`,
			Object:   `DeploymentPaused`,
		}},
	}, {
		What: "A StatefulSet creates a pod and its claims together. If a quota refuses the pod, Kubernetes " +
			"creates the claims anyway.",
		Why: "No storage is provisioned for a pod that does not exist.",
		Results: []Results{{
			Field: `PersistentVolumeClaim/data-web-\d exists`, Kubernetes: `true`, Shepherd: ``,
			While: `^ResourceQuota/.*hard.(pods|count/pods|requests.cpu)|^ResourceQuota/limit $`, Diverges: true,
		}},
	}, {
		What: "A DaemonSet's rollout leaves out the nodes that take no new pod of it. Kubernetes deletes an old " +
			"pod there despite a `NoSchedule` taint, and waits for pods there that are stopping.",
		Why: "The deleted pod would get no successor.",
		Results: []Results{
			{
				Field: `Pod/web@\w+-\w exists`, Kubernetes: ``, Shepherd: `true`,
				After: `^(patch|create) DaemonSet.*template(?s:.*)NoSchedule|NoSchedule(?s:.*)^(patch|create) DaemonSet.*template`,
				While: `^Node/.*test:NoSchedule`, Diverges: true,
			},
			{
				Field: `Pod/web@\w+-\w deleting`, Kubernetes: `true`, Shepherd: ``, While: `^Node/.*test:NoSchedule`,
				Diverges: true,
			},
			{
				Field: `Pod/web@\w+-\w deleting`, Kubernetes: ``, Shepherd: `true`,
				While: `numberMisscheduled(?s:.*)deleting=true`, Diverges: true,
			},
		},
	}, {
		What: "A DaemonSet replaces a deleted pod when it has stopped, also with `maxSurge`. Kubernetes then " +
			"replaces it at once.",
		Why: "The stopping pod still holds its host ports and files.",
		Results: []Results{{
			Field: `Pod/web@\w+-\w(~2)? exists`, Kubernetes: `true`, Shepherd: ``,
			After: `maxSurge: [125](?s:.*)^hold - true`, While: `^DaemonSet/(?s:.*)^Pod/.*deleting=true`,
			Diverges: true,
		}},
	}, {
		What: "A DaemonSet's pod on a node with a new `NoExecute` taint may lack the condition " +
			"`DisruptionTarget`, or have it.",
		Why:      "In both, it depends on whether the DaemonSet or the eviction deletes the pod first.",
		ByChance: true,
		Results: []Results{{
			Field: `Pod/web@\w+-\w DisruptionTarget`, Kubernetes: `(True/DeletionByTaintManager)?`,
			Shepherd: `(True/DeletionByTaintManager)?`, After: `NoExecute`, Object: `deleting=true`,
		}},
	}, {
		What: "An autoscaler does not scale down while the usage is above its target. Kubernetes may, if a quota " +
			"keeps most pods away.",
		Why: "The pods that exist are overloaded already.",
		Results: []Results{{
			Field: autoscaler + `desiredReplicas`, Kubernetes: `\d`, Shepherd: `\d`,
			Object: `lastScaleTime`, While: `^ResourceQuota/`, Diverges: true,
		}},
	}, {
		What: "A pod that is stuck after its grace period leaves a quota's usage at once. In Kubernetes that " +
			"takes up to 5 minutes.",
		Why: "Its replacement can start sooner.",
		Results: []Results{{
			Field: `ResourceQuota/limit used.(pods|requests.cpu)`, Kubernetes: `\w+`, Shepherd: `\w*`,
			While: `^Pod/.*deleting=true`, Diverges: true,
		}},
	}, {
		What: "A Deployment that is being deleted passes no new `minReadySeconds` to its ReplicaSet. Kubernetes " +
			"does.",
		Why: "The ReplicaSet is being deleted too, or is no longer the Deployment's to change.",
		Results: []Results{{
			Field: `ReplicaSet/\S+ spec.minReadySeconds`, Kubernetes: `(3600)?`, Shepherd: `(3600)?`,
			While: `^Deployment/.*deleting=true`,
		}},
	}, {
		What: "The pods of a deleted node go together. Kubernetes removes them one by one, so an ordered " +
			"StatefulSet may create a higher pod before it misses a lower one.",
		Why: "The order of the pods holds.",
		Results: []Results{{
			Field: `Pod/web-[1-9] exists`, Kubernetes: `true`, Shepherd: ``, Object: `PodScheduled=False`,
			After: `^delete Node/a\z`, Diverges: true,
		}},
	},
}
