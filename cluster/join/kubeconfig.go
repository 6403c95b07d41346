package join

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"k8s.io/client-go/util/keyutil"
	"sigs.k8s.io/yaml"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/pki"
)

// The parts of a kubeconfig that Shepherd writes, as kubectl reads them.
type kubeconfig struct {
	APIVersion     string        `json:"apiVersion"`
	Kind           string        `json:"kind"`
	Clusters       []kubeCluster `json:"clusters"`
	Users          []kubeUser    `json:"users"`
	Contexts       []kubeContext `json:"contexts"`
	CurrentContext string        `json:"current-context"`
}

type kubeCluster struct {
	Name    string `json:"name"`
	Cluster struct {
		Server string `json:"server"`
		CA     []byte `json:"certificate-authority-data"`
		// ServerName makes a server show its ordinary certificate, and not the bridge.
		ServerName string `json:"tls-server-name,omitempty"`
	} `json:"cluster"`
}

type kubeUser struct {
	Name string `json:"name"`
	User struct {
		Certificate []byte `json:"client-certificate-data"`
		Key         []byte `json:"client-key-data"`
	} `json:"user"`
}

type kubeContext struct {
	Name    string `json:"name"`
	Context struct {
		Cluster string `json:"cluster"`
		User    string `json:"user"`
	} `json:"context"`
}

// Kubeconfig is a file for kubectl with a context for each server, all with
// the administrator's credentials inline. The server named current is listed
// first and is the current context; it is there even if servers lacks it.
func Kubeconfig(ca *pki.CA, current wire.Server, servers []wire.Server, certPEM, keyPEM []byte) ([]byte, error) {
	user := kubeUser{Name: pki.AdminUser + "@" + ca.ClusterID()}
	user.User.Certificate, user.User.Key = certPEM, namingItsType(keyPEM)
	out := kubeconfig{APIVersion: "v1", Kind: "Config", Users: []kubeUser{user}, CurrentContext: current.Name}
	add := func(s wire.Server) {
		c := kubeCluster{Name: s.Name}
		c.Cluster.Server, c.Cluster.CA = "https://"+s.Address, ca.BundlePEM()
		if ca.HasBridge() {
			c.Cluster.ServerName = pki.ServerName
		}
		out.Clusters = append(out.Clusters, c)
		x := kubeContext{Name: s.Name}
		x.Context.Cluster, x.Context.User = s.Name, user.Name
		out.Contexts = append(out.Contexts, x)
	}
	add(current)
	for _, s := range servers {
		if s.Name != current.Name {
			add(s)
		}
	}
	text, err := yaml.Marshal(out)
	if err != nil {
		return nil, fmt.Errorf("write a kubeconfig: %w", err)
	}
	return text, nil
}

// namingItsType returns a key as EC PRIVATE KEY. Java's fabric8 takes any PRIVATE KEY for RSA. A key
// that has no such form stays as it is.
func namingItsType(keyPEM []byte) []byte {
	key, err := keyutil.ParsePrivateKeyPEM(keyPEM)
	if err != nil {
		return keyPEM
	}
	named, err := keyutil.MarshalPrivateKeyToPEM(key)
	if err != nil {
		return keyPEM
	}
	return named
}

// WriteKubeconfig updates DATA/admin.kubeconfig with the members and the
// administrator's certificate. If nothing has changed it does not touch the file. The
// current context is the shared API address, if there is one, or else this server's own
// address.
func (h *Home) WriteKubeconfig(address, shared string, servers []wire.Server) error {
	cert, key, err := h.Admin.PEM()
	if err != nil {
		return err
	}
	self := wire.Server{ID: h.record.ID, Name: h.record.Name, Address: address}
	current := self
	if shared != "" {
		current = wire.Server{Name: shared, Address: shared}
		servers = append([]wire.Server{self}, slices.DeleteFunc(slices.Clone(servers), func(s wire.Server) bool { return s.Name == self.Name })...)
	}
	if inputs := fmt.Sprintf("%s%v%s%s%v%v", h.CA.BundlePEM(), h.CA.HasBridge(), cert, key, current, servers); inputs != h.kubeconfig.inputs {
		text, err := Kubeconfig(h.CA, current, servers, cert, key)
		if err != nil {
			return err
		}
		h.kubeconfig.inputs, h.kubeconfig.text = inputs, string(text)
	}
	path := filepath.Join(h.dir, KubeconfigFile)
	have, err := os.ReadFile(path)
	if err == nil && string(have) == h.kubeconfig.text {
		return nil
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("read the kubeconfig: %w", err)
	}
	return pki.WriteFile(path, []byte(h.kubeconfig.text))
}
