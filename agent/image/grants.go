package image

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"slices"

	"github.com/google/go-containerregistry/pkg/authn"
	"github.com/google/go-containerregistry/pkg/name"

	"github.com/shepherd-project/shepherd/api/wire"
)

// maxListed limits a record's grants and workloads. The oldest go first.
const maxListed = 64

// access is what a registry accepts by serving a client.
type access struct {
	namespace string   // that the credentials belong to; empty if every pod of the node has them
	grants    []string // see wire.MatchGrants
}

// podAccess is the access of credentials from a pod's Secrets. tlsConfig may be nil.
func (r *Request) podAccess(c authn.AuthConfig, tlsConfig *tls.Config) access {
	a := access{namespace: r.Namespace}
	for _, key := range r.Keys.keys {
		for _, id := range key.ids {
			if *key.auth == c {
				a.grants = append(a.grants, wire.Grant(id, clientKeyID(tlsConfig)))
			}
		}
	}
	return a
}

func nodeAccess(c authn.AuthConfig, tlsConfig *tls.Config) access {
	return access{grants: []string{wire.Grant(nodeCredentialID(c), clientKeyID(tlsConfig))}}
}

// nodeCredentialID is empty for anonymous access.
func nodeCredentialID(c authn.AuthConfig) string {
	if c == (authn.AuthConfig{}) {
		return ""
	}
	return wire.NodeCredentialID(fmt.Appendf(nil, "%q", []string{c.Username, c.Password, c.IdentityToken, c.RegistryToken}))
}

// clientKeyID is empty without a client certificate.
func clientKeyID(config *tls.Config) string {
	if config == nil || len(config.Certificates) == 0 {
		return ""
	}
	key, err := x509.MarshalPKCS8PrivateKey(config.Certificates[0].PrivateKey)
	if err != nil {
		return "unknown-key" // no node can present this ID
	}
	return wire.NodeCredentialID(key)
}

// NodeCredentials returns the IDs of the node's own credentials for an image's registry and mirrors.
// With an error it returns those that it has found.
func (s *Store) NodeCredentials(ctx context.Context, ref string) (ids []string, err error) {
	parsed, err := s.parse(ref)
	if err != nil {
		return nil, err
	}
	registries, auth, err := s.cfg.registryFiles()
	if err != nil {
		return nil, err
	}
	for _, endpoint := range registries.Endpoints(parsed.Context()) {
		registry, invalid := name.NewRegistry(endpoint.Base.Host)
		if invalid != nil {
			return ids, invalid
		}
		host := registries.Host(endpoint.Base.Host)
		found, helperErr := auth.find(ctx, registry.Repo(endpoint.Name))
		if helperErr != nil {
			err = helperErr
		}
		if host.Credentials != nil {
			found = append(found, *host.Credentials)
		}
		for _, c := range found {
			ids = append(ids, nodeCredentialID(c))
		}
		if id := clientKeyID(host.TLS); id != "" {
			ids = append(ids, id)
		}
	}
	return ids, err
}

// addGrants records that the registry has accepted more credentials for an image that is here.
func (s *Store) addGrants(t *table, ref, digest string, grants []string) {
	changes := func(rec record) bool {
		return rec.hasDigest(digest) && !slices.Equal(mergeGrants(rec.Grants, grants), rec.Grants)
	}
	if !slices.ContainsFunc(t.find(ref), changes) {
		return
	}
	err := s.refs.update(func(t *table) error {
		for _, key := range t.keys(ref) {
			if rec := t.Refs[key]; changes(rec) {
				rec.Grants = mergeGrants(rec.Grants, grants)
				t.Refs[key] = rec
			}
		}
		return nil
	})
	if err != nil { // a full disk must not keep the container from starting
		s.logger.Warn("accepted credentials not recorded: other nodes cannot copy the image with them", "image", ref, "error", err)
	}
}

func mergeGrants(old, more []string) []string {
	if slices.Contains(old, wire.GrantPublic) || slices.Contains(more, wire.GrantPublic) {
		return []string{wire.GrantPublic}
	}
	return appendNew(old, more)
}

func appendNew(old, more []string) []string {
	all := slices.Clone(old)
	for _, s := range more {
		if !slices.Contains(all, s) {
			all = append(all, s)
		}
	}
	return all[max(0, len(all)-maxListed):]
}
