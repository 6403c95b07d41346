package deploy

import (
	"errors"
	"fmt"
	"net"
	"regexp"
	"strings"

	"github.com/shepherd-project/shepherd/api/input"
)

// target is where ssh connects. An empty user or port is left to ssh's configuration.
type target struct{ user, host, port string }

var userName = regexp.MustCompile(`^(\w[\w.@-]*)?$`)

func parseTarget(text, user string) (t target, err error) {
	text, t.user = strings.TrimPrefix(input.Trim(text), "ssh://"), user
	if i := strings.LastIndex(text, "@"); i >= 0 {
		t.user, text = text[:i], text[i+1:]
	}
	switch t.host, t.port, err = input.HostPort(text); {
	case err != nil:
		return t, err
	case t.host == "" || t.host[0] == '-' || strings.ContainsAny(t.host, "*%"):
		return t, errors.New("must be [USER@]HOST[:PORT], with a host name or an IP address")
	case !userName.MatchString(t.user):
		return t, fmt.Errorf("the user name %q may have only letters, digits and . _ - @", t.user)
	case t.port == "9876":
		return t, errors.New("9876 is Shepherd's port; give the port of SSH, or none")
	}
	return t, nil
}

func (t target) same(other target) bool {
	return strings.EqualFold(t.host, other.host) && t.port == other.port
}

// key is the machine's SSH address, without the user.
func (t target) key() string {
	if t.port == "" {
		return strings.ToLower(t.host)
	}
	return net.JoinHostPort(strings.ToLower(t.host), t.port)
}
