package image

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/google/go-containerregistry/pkg/authn"
	"github.com/google/go-containerregistry/pkg/name"
)

// ErrCredentials is returned for registry credentials that cannot be read. It
// never contains any part of them.
var ErrCredentials = errors.New("registry credentials are not in the form of a Docker configuration")

// Keyring holds credentials for registries. The zero value is empty. Neither
// its String nor any error of this package shows them.
type Keyring struct{ keys []key }

type key struct {
	host, port, path string            // host may have * within its labels
	auth             *authn.AuthConfig // a pointer, which no log follows
	ids              []string          // of the Secret that it is from
}

func (k Keyring) String() string   { return fmt.Sprintf("credentials for %d registries", len(k.keys)) }
func (k Keyring) GoString() string { return k.String() }

// Add adds the credentials of a Docker configuration: config.json, or the map
// below its "auths", which is what the older .dockercfg is.
func (k *Keyring) Add(data []byte) error { return k.AddSecret(data, nil) }

// AddSecret is Add for the content of a Secret with these wire.SecretCredentialIDs.
func (k *Keyring) AddSecret(data []byte, ids []string) error {
	var whole struct {
		Auths map[string]authn.AuthConfig `json:"auths"`
	}
	// The decoder's errors may quote what they could not decode.
	if json.Unmarshal(data, &whole) != nil {
		return ErrCredentials
	}
	if whole.Auths == nil && json.Unmarshal(data, &whole.Auths) != nil {
		return ErrCredentials
	}
	for location, auth := range whole.Auths {
		entry := parseLocation(location)
		if _, err := path.Match(entry.host, ""); err != nil {
			return fmt.Errorf("%w: %q is not a registry", ErrCredentials, location)
		}
		entry.auth, entry.ids = &auth, ids
		k.keys = append(k.keys, entry)
	}
	// The most specific first; the rest of the order only has to be always the same.
	slices.SortStableFunc(k.keys, func(a, b key) int {
		return cmp.Or(len(b.path)-len(a.path), strings.Count(a.host, "*")-strings.Count(b.host, "*"), strings.Compare(a.host, b.host))
	})
	return nil
}

func (k *Keyring) ids() (ids []string) {
	for _, key := range k.keys {
		ids = append(ids, key.ids...)
	}
	return ids
}

// parseLocation takes [SCHEME://]HOST[:PORT][/PATH] apart.
func parseLocation(s string) key {
	if _, rest, ok := strings.Cut(s, "://"); ok {
		s = rest
	}
	address, below, _ := strings.Cut(s, "/")
	// What docker login writes has the version of the registry's API.
	if version, rest, _ := strings.Cut(below, "/"); version == "v1" || version == "v2" {
		below = rest
	}
	host, port := splitPort(address)
	if host == "docker.io" {
		host = name.DefaultRegistry
	}
	return key{host: host, port: port, path: strings.Trim(below, "/")}
}

func splitPort(address string) (host, port string) {
	if i := strings.LastIndexByte(address, ':'); i >= 0 && !strings.HasSuffix(address, "]") {
		return address[:i], address[i+1:]
	}
	return address, ""
}

// matches says whether the credentials are meant for a repository: the port is
// the same, each label of the host fits, and the path is a beginning.
func (k *key) matches(repo name.Repository) bool {
	host, port := splitPort(repo.RegistryStr())
	labels, patterns := strings.Split(host, "."), strings.Split(k.host, ".")
	if port != k.port || len(labels) != len(patterns) || !strings.HasPrefix(repo.RepositoryStr(), k.path) {
		return false
	}
	for i, pattern := range patterns {
		if pattern == labels[i] {
			continue // an IPv6 address, which would be a pattern too
		}
		if ok, err := path.Match(pattern, labels[i]); err != nil || !ok {
			return false
		}
	}
	return true
}

// find returns the credentials to be tried for a repository, in order.
func (k *Keyring) find(repo name.Repository) []authn.AuthConfig {
	var out []authn.AuthConfig
	for i := range k.keys {
		if k.keys[i].matches(repo) {
			out = append(out, *k.keys[i].auth)
		}
	}
	return out
}
