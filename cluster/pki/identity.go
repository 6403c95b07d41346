package pki

import (
	"crypto/x509"
	"errors"
	"fmt"
	"net/url"
	"strings"
)

// Role is what a certificate or a token is for.
type Role string

const (
	// RoleServer may serve the port, speak Raft and open server links.
	RoleServer Role = "server"
	// RoleAgent may act for one node.
	RoleAgent Role = "agent"
	// RoleAdmin may do everything through the API.
	RoleAdmin Role = "admin"
	// RoleUser may do through the API what roles allow its user and groups.
	RoleUser Role = "user"
)

// roleCA stands in the URI of the CA's own certificate.
const roleCA = "ca"

func (r Role) valid() bool {
	return r == RoleServer || r == RoleAgent || r == RoleAdmin || r == RoleUser
}

// Subjects that the Kubernetes API sees for each role.
const (
	AdminUser   = "shepherd-admin"
	adminGroup  = "system:masters"
	nodePrefix  = "system:node:"
	nodeGroup   = "system:nodes"
	serverUser  = "shepherd:server:"
	serverGroup = "shepherd:servers"
)

var (
	// ErrNoIdentity is wrapped when a certificate has no shepherd:// URI.
	ErrNoIdentity = errors.New("certificate has no shepherd identity")
	// ErrForeign is wrapped when a certificate was not issued by this
	// cluster's CA, or names another cluster.
	ErrForeign = errors.New("certificate of another cluster")
	// ErrExpired is wrapped when a certificate is past its end.
	ErrExpired = errors.New("certificate has expired")
	// ErrNotYet is wrapped when a certificate is before its beginning. More likely
	// the clock that says so is behind.
	ErrNotYet = errors.New("certificate is not valid yet")
	// ErrWrongRole is wrapped when a certificate is good but for another role.
	ErrWrongRole = errors.New("certificate has the wrong role")
	// ErrNoCertificate is wrapped when the peer presented none.
	ErrNoCertificate = errors.New("no certificate was presented")
)

// Identity is who a certificate stands for.
type Identity struct {
	Role Role
	// Name is the server's Raft ID, the node's name, the administrator's or the user's.
	Name      string
	ClusterID string
}

// User is the name that the Kubernetes API gives this identity.
func (id Identity) User() string {
	switch id.Role {
	case RoleAgent:
		return nodePrefix + id.Name
	case RoleServer:
		return serverUser + id.Name
	default:
		return id.Name
	}
}

// Groups are those that the Kubernetes API gives this identity.
func (id Identity) Groups() []string {
	switch id.Role {
	case RoleAgent:
		return []string{nodeGroup}
	case RoleServer:
		return []string{serverGroup}
	case RoleAdmin:
		return []string{adminGroup}
	default:
		return nil
	}
}

func (id Identity) String() string { return fmt.Sprintf("%s %q", id.Role, id.Name) }

// URI is the name that the certificate carries. That of a user is in the subject, because it
// can have any letters.
func (id Identity) URI() *url.URL {
	if id.Role == RoleUser {
		return &url.URL{Scheme: "shepherd", Host: id.ClusterID, Path: "/" + string(RoleUser)}
	}
	return &url.URL{Scheme: "shepherd", Host: id.ClusterID, Path: "/" + string(id.Role) + "/" + id.Name}
}

// validate refuses what could be read back as another identity.
func (id Identity) validate() error {
	if !id.Role.valid() {
		return fmt.Errorf("unknown role %q", id.Role)
	}
	if id.Role == RoleUser {
		if id.Name == "" {
			return errors.New("a user must have a name")
		}
	} else if err := CheckName(id.Name); err != nil {
		return fmt.Errorf("%s name %q: %w", id.Role, id.Name, err)
	}
	if err := CheckName(id.ClusterID); err != nil {
		return fmt.Errorf("cluster ID %q: %w", id.ClusterID, err)
	}
	return nil
}

// CheckName refuses what cannot be the name of servers, nodes, administrators and clusters:
// DNS subdomains, so that they mean the same in a URI, a file and an object.
func CheckName(s string) error {
	if s == "" || len(s) > 253 {
		return errors.New("must have 1 to 253 characters")
	}
	for _, label := range strings.Split(s, ".") {
		if label == "" || label[0] == '-' || label[len(label)-1] == '-' {
			return errors.New("must be made of labels that begin and end with a letter or digit")
		}
		for _, r := range label {
			if (r < 'a' || r > 'z') && (r < '0' || r > '9') && r != '-' {
				return fmt.Errorf("has %q; lower-case letters, digits, '-' and '.' are allowed", r)
			}
		}
	}
	return nil
}

// FromCertificate reads the identity that a certificate carries. It does not
// say that the certificate may be trusted: see Verifier.
func FromCertificate(cert *x509.Certificate) (Identity, error) {
	var found *url.URL
	for _, u := range cert.URIs {
		if u.Scheme != "shepherd" {
			continue
		}
		if found != nil {
			return Identity{}, fmt.Errorf("%w: more than one identity", ErrNoIdentity)
		}
		found = u
	}
	if found == nil {
		return Identity{}, ErrNoIdentity
	}
	role, name, ok := strings.Cut(strings.TrimPrefix(found.Path, "/"), "/")
	if Role(role) == RoleUser {
		name, ok = cert.Subject.CommonName, !ok
	}
	id := Identity{Role: Role(role), Name: name, ClusterID: found.Host}
	hasOtherParts := found.RawQuery != "" || found.Fragment != "" || found.User != nil
	escaped := found.RawPath != ""
	if !ok || hasOtherParts || escaped {
		return Identity{}, fmt.Errorf("%w: %q is malformed", ErrNoIdentity, found)
	}
	if err := id.validate(); err != nil {
		return Identity{}, fmt.Errorf("%w: %w", ErrNoIdentity, err)
	}
	return id, nil
}
