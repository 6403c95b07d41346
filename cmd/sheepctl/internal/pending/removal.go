package pending

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"net"
	"net/url"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/succession"
)

const (
	removalLabel = "shepherd.io/removed-machine"
	removalKey   = "removal"
)

// RemovalsPath lists the ConfigMaps that hold a Removal.
var RemovalsPath = "/api/v1/namespaces/kube-system/configmaps?labelSelector=" + url.QueryEscape(removalLabel)

// Removal records that a machine was taken out of the cluster. It is written before the first
// step, so that a repeated command can continue, and it stays, so that a cluster file that still
// lists the machine does not bring it back.
type Removal struct {
	Name string `json:"name"`
	// Addresses are its names and addresses, in the cluster and for SSH.
	Addresses []string `json:"addresses"`
	// ServerID, Node and NodeUID are empty for a role that is not removed.
	ServerID string `json:"serverID,omitempty"`
	Node     string `json:"node,omitempty"`
	NodeUID  string `json:"nodeUID,omitempty"`
	// Endpoint is the server's HOST:PORT.
	Endpoint string `json:"endpoint,omitempty"`
	// Offline says that Shepherd could not be stopped on the machine.
	Offline bool `json:"offline,omitempty"`
	// DataDirs are those of its services, and Erased says that they have no credentials any more.
	DataDirs []string `json:"dataDirs,omitempty"`
	Erased   bool     `json:"erased,omitempty"`
	// ServerOnly says that the machine may stay as a worker.
	ServerOnly bool `json:"serverOnly,omitempty"`
	// Successor is the machine that replaces it, as the administrator wrote it.
	Successor string `json:"successor,omitempty"`
	Finished  bool   `json:"finished,omitempty"`
	// Role is what the successor's node gets. It is nil in the records of earlier releases.
	Role *succession.Role `json:"role,omitempty"`
}

// ServerRemoval is the record of a server that has been removed through the API.
func ServerRemoval(m wire.Member) Removal {
	host, _, _ := net.SplitHostPort(m.Address) // members have valid addresses
	return Removal{Name: m.Name, Addresses: []string{m.Name, host}, ServerID: m.ID, Endpoint: m.Address, ServerOnly: true, Finished: true}
}

// Command continues the removal.
func (r Removal) Command() string {
	if r.Successor != "" {
		return "sheepctl cluster replace " + r.Name + " " + r.Successor
	}
	if r.ServerID != "" {
		return "sheepctl cluster remove " + r.Name + " --machine"
	}
	return "sheepctl cluster remove " + r.Name
}

// ConfigMap is the stored form. A server's name need not be valid in its name, so that is a hash.
func (r Removal) ConfigMap() *corev1.ConfigMap {
	text, _ := json.Marshal(r) // plain data cannot fail
	return &corev1.ConfigMap{
		TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: "ConfigMap"},
		ObjectMeta: metav1.ObjectMeta{Namespace: metav1.NamespaceSystem, Name: fmt.Sprintf("removed-machine-%.6x", sha256.Sum256([]byte(r.Name))),
			Labels: map[string]string{removalLabel: "true"}},
		Data: map[string]string{removalKey: string(text)},
	}
}

// Removals decodes those of the ConfigMaps that hold a Removal.
func Removals(maps []corev1.ConfigMap) (removals []Removal, err error) {
	for _, m := range maps {
		if m.Namespace != metav1.NamespaceSystem || m.Labels[removalLabel] == "" {
			continue
		}
		var r Removal
		if err := json.Unmarshal([]byte(m.Data[removalKey]), &r); err != nil {
			return nil, fmt.Errorf("the ConfigMap %s/%s is not a record of a removed machine: %w; delete it", m.Namespace, m.Name, err)
		}
		removals = append(removals, r)
	}
	return removals, nil
}
