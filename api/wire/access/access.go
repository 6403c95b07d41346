// Package access defines the grants of `sheepctl access`, for the servers and for the client.
//
// A grant is a ClusterRoleBinding that is named after its user and has a lifetime. Its tokens are
// bound to its UID, so deleting it revokes them, and a later grant of the same name revives none.
package access

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

const (
	// UserPrefix begins the user name of a grant. No certificate and no OIDC token can have such
	// a name, so a grant neither inherits their permissions nor adds to them.
	UserPrefix = "shepherd:user:"
	// AnnotationLifetime holds how long after its creation or last renewal a grant expires, as a Go duration.
	AnnotationLifetime = "shepherd.io/access-lifetime"
	// BaseRole is what the ClusterRoleBinding of a grant for one namespace binds. Every user has it
	// already. The grant is not the RoleBinding itself, which the namespace's admins can change.
	BaseRole = "system:basic-user"
	// AnnotationRenewed holds the date of the last renewal, in RFC 3339.
	AnnotationRenewed = "shepherd.io/access-renewed"
	// MaxLifetime is the longest lifetime of a grant.
	MaxLifetime = 365 * 24 * time.Hour
	// PathTokens/NAME?uid=UID responds to a POST with a Token for that grant.
	PathTokens = "/shepherd/v1/access"
)

// Token is the response at PathTokens.
type Token struct {
	Token   string    `json:"token"`
	Expires time.Time `json:"expires"`
}

var validName = regexp.MustCompile(`^[a-z0-9][a-z0-9._@+-]{0,127}$`)

// CheckName refuses what cannot be the name of a grant. Names are also file names.
func CheckName(name string) error {
	if !validName.MatchString(name) {
		return fmt.Errorf("invalid name %q: use up to 128 lower-case letters, digits and . _ @ + -, and begin with a letter or digit", name)
	}
	return nil
}

// CheckLifetime refuses what cannot be the lifetime of a grant.
func CheckLifetime(d time.Duration) error {
	if d < time.Second || d > MaxLifetime {
		return errors.New("the lifetime must be between 1s and 365d")
	}
	return nil
}

// Expiry returns when the grant that a ClusterRoleBinding stands for expires.
func Expiry(binding metav1.Object) (time.Time, error) {
	if !strings.HasPrefix(binding.GetName(), UserPrefix) {
		return time.Time{}, fmt.Errorf("the name of the ClusterRoleBinding %s does not begin with %s", binding.GetName(), UserPrefix)
	}
	lifetime, err := time.ParseDuration(binding.GetAnnotations()[AnnotationLifetime])
	if err == nil {
		err = CheckLifetime(lifetime)
	}
	if err != nil {
		return time.Time{}, fmt.Errorf("the annotation %s of the ClusterRoleBinding %s: %w", AnnotationLifetime, binding.GetName(), err)
	}
	start := binding.GetCreationTimestamp().Time
	if date, renewed := binding.GetAnnotations()[AnnotationRenewed]; renewed {
		if start, err = time.Parse(time.RFC3339, date); err != nil {
			return time.Time{}, fmt.Errorf("the annotation %s of the ClusterRoleBinding %s: %w", AnnotationRenewed, binding.GetName(), err)
		}
	}
	return start.Add(lifetime).Truncate(time.Second), nil
}

// ShortName returns the name that a grant's user was given, such as "alice". Any other user's name stays.
func ShortName(user string) string { return strings.TrimPrefix(user, UserPrefix) }
