package findings

import (
	"crypto/x509"
	"errors"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	policyv1 "k8s.io/api/policy/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/types"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/shepherd-project/shepherd/api/ingress"
	"github.com/shepherd-project/shepherd/api/ingress/routetable"
	"github.com/shepherd-project/shepherd/api/volume/volumebackup"
	"github.com/shepherd-project/shepherd/api/volume/volumemove"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/imported"
	"github.com/shepherd-project/shepherd/cluster/health/findings/internal/workload"
)

// State is the evidence. Judge only reads it. Every part may be left out, and its checks then say
// nothing; a part that was wanted and could not be read belongs into Missing.
type State struct {
	// Now is by the clock that has timed the Responses, or else the cluster time.
	Now time.Time
	// Maintenance says that a drill or an operation on the machines may be restarting them.
	Maintenance bool
	// Operation is the reason for Maintenance, if that is known.
	Operation *Operation
	// Missing has the errors by resource, such as "pods", or for "status", "backups" or "agents".
	Missing map[string]error
	// Awaited are the probes that have not run yet.
	Awaited Sources

	Status *wire.ClusterStatus
	// Responses are by subject: "server/NAME" or "node/NAME".
	Responses map[string]*Response
	Backups   *Backups
	// VolumeBackups has its error under "volume backups".
	VolumeBackups *volumebackup.Status
	// Silent has the time since the last heartbeat of the nodes that are silent by wire.HealthOf.
	// Any other node in it counts as silent too.
	Silent map[string]time.Duration
	// StoredServers returns the addresses of the servers that a node is known to have stored, or nil.
	StoredServers func(node string) []string
	// HasOldCA reports whether a node has missed a replacement of the cluster's CA. It may be nil.
	HasOldCA func(node string) bool
	// Usage has the last response of each node's agent, by node.
	Usage map[string]Usage
	// Copies has the volumes on each node's disks, as far as the node has last listed them.
	Copies map[string][]volumemove.Directory
	// Probes are by Site.URL.
	Probes map[string]Probe
	// Successes has the age of each URL's last successful probe. A site without endpoints has that too, but no Probe.
	Successes map[string]time.Duration
	Traffic   map[routetable.RouteHost]SiteTraffic
	// IngressRecords say which namespace has a host. Without them, that of the oldest object has.
	IngressRecords []*corev1.ConfigMap
	// NamespaceLabels is as in ingress.Input.
	NamespaceLabels func(string) map[string]string

	Namespaces     []*corev1.Namespace
	Nodes          []*corev1.Node
	Pods           []*corev1.Pod
	Controllers    []*Controller
	Warnings       []*corev1.Event
	Services       []*corev1.Service
	EndpointSlices []*discoveryv1.EndpointSlice
	Claims         []*corev1.PersistentVolumeClaim
	Volumes        []*corev1.PersistentVolume
	Budgets        []*policyv1.PodDisruptionBudget
	StorageClasses []*storagev1.StorageClass
	Attachments    []*storagev1.VolumeAttachment
	IngressClasses []*networkingv1.IngressClass
	Ingresses      []*networkingv1.Ingress
	GatewayClasses []*gatewayv1.GatewayClass
	Gateways       []*gatewayv1.Gateway
	HTTPRoutes     []*gatewayv1.HTTPRoute
	OtherRoutes    []*ingress.OtherRoute
	// Issued are the records of the certificates that the cluster issues.
	Issued []*wire.CertificateStatus
	// Certificate returns the leaf of a TLS Secret, if it fits the key. An error of the API says that the
	// Secret could not be read, and any other that it is unusable.
	Certificate func(namespace, secret string) (*x509.Certificate, error)
	// ImageCatalogs is by namespace. Only a server has it.
	ImageCatalogs map[string]imported.Catalog

	// ImportedImages is the value of wire.ImportRecordKey.
	ImportedImages     string
	RestoreUnconfirmed bool
	// Rehearsal says that the cluster is a test restore, which stays unconfirmed.
	Rehearsal bool
	// Restored has the times of the last restore and of its backup. They are zero if none is recorded.
	Restored       struct{ Time, Saved time.Time }
	FailingTargets []FailingTarget
	// UntriedTargets are the names of the notification targets to which this server has sent nothing as the leader.
	UntriedTargets []string
	Webhooks       []*WebhookConfiguration
	// WebhookErrors says why the leader cannot connect to a webhook, by KIND/CONFIGURATION/NAME.
	WebhookErrors map[string]error
	// Values returns the data of one of the "configmaps" or "secrets", or nil. No finding quotes them.
	Values func(resource, namespace, name string) map[string]string

	// Journal is nil for a client.
	Journal Journal
	// Previous is the last report, which says since when its problems last.
	Previous *Report
	// Open is the last report of any leader, or nil. Its findings stay until this state has the evidence to end them.
	Open *Report

	// Base is the leader's report. It replaces the checks of objects, so only Nodes is needed with it.
	Base *Report
	// Kubeconfig is the certificate of the client that judges.
	Kubeconfig *x509.Certificate
	// Observed is what only that client can find, such as where its DNS leads.
	Observed []Finding
}

// NodeChanges stands for a namespace in Journal.Changes, which then returns the changes of nodes.
const NodeChanges = "/nodes"

// Journal is a server's memory of the last changes. It must stay the same during a judgement.
type Journal interface {
	// Changes returns those of a namespace, or of cluster-wide policy for "". It knows none before since.
	Changes(namespace string) (changes []Lead, since time.Time)
	// Departure returns when a pod of that controller was last removed from a node, or zero.
	Departure(controller types.UID, node string) time.Time
}

// Operation is a drill or a `sheepctl cluster` command that runs now.
type Operation struct {
	// Command is the subcommand of `sheepctl cluster`. It is "" for a drill.
	Command string
	// Victims are the servers and nodes that a drill's fault hits. Without them it may hit any.
	Victims []string
	// Since is when it began, and Until when a drill's fault ends. Both may be zero.
	Since, Until time.Time
}

// Usage is what an agent has last said about its node's CPU, memory, disks and claims.
type Usage struct {
	// NodeUsage is nil if the agent has not responded to this leader.
	*wire.NodeUsage
	// Err is that of the latest request. With an error, NodeUsage is from an earlier one.
	Err error
}

// Workload is a controller of pods, or a pod that has no known controller, with its health.
type Workload = workload.Workload

// Controller is what matters of a Deployment, a Job or another controller of pods. It is decoded from
// the object's JSON, and needs its Kind set.
type Controller = workload.Controller

// ErrOlder is the Err of a machine whose release cannot give a Response.
var ErrOlder = errors.New("it runs an older version, which has no diagnosis")

// Response is what a server or a node has said about itself.
type Response struct {
	Server wire.ServerDiagnosis
	Node   wire.NodeDiagnosis
	// Reaches says whether a server reaches each of the others. It is nil if that is not known.
	Reaches map[string]bool
	// Sent and Received time the request. Without them the machine's clock is not compared.
	Sent, Received time.Time
	Err            error
	// Outdated says that a later request got no response. Its problems may last, but nothing has passed.
	Outdated bool
}

// Backups is what matters of a backup.Report, and is decoded from its JSON.
type Backups struct {
	Summary  string
	Schedule struct {
		Interval time.Duration `json:"intervalNanos"`
		Target   string
	}
	Targets  []backupTarget
	Problems []struct {
		Failed                         bool
		Subject, Kind, Message, Remedy string
	}
	// Rehearsal is for doctor, whose State has no objects.
	Rehearsal bool
}

type backupTarget struct {
	Kind    string
	Newest  time.Time
	Overdue bool
}
