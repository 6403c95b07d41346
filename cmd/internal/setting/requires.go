package setting

import (
	"slices"

	"github.com/shepherd-project/shepherd/cmd/internal/layout"
)

// requirement says that some settings have no effect while another one has a certain value.
type requirement struct {
	names      []string
	other, off string
	message    string
	remedy     string // may be empty
}

var requirements = []requirement{
	{[]string{"backup-dir", "backup-keep", "backup-passphrase-file", "backup-no-encryption"}, "backup-interval", "0s",
		"without backup-interval", "set that too, or use `sheepctl backup schedule` for the backups of the whole cluster"},
	{[]string{"audit-log-bytes", "audit-log-keep"}, "audit-log", "", "without audit-log", "set that too"},
	{[]string{"oidc-username-claim", "oidc-username-prefix", "oidc-groups-prefix"}, "oidc-issuer-url", "", "without oidc-issuer-url", "set that too"},
	{[]string{"oidc-groups-prefix"}, "oidc-groups-claim", "", "without oidc-groups-claim", "set that too"},
	{[]string{"rebalance-delay"}, "rebalance", "false", "while rebalance is false", ""},
	{[]string{"detector-standby", "detector-patience"}, "failure-detector", "false", "while failure-detector is false", ""},
}

// Unmet says why a given setting has no effect beside the others, or returns "".
func Unmet(s layout.Settings, name string) string {
	problem, remedy := UnmetParts(s, name)
	if remedy == "" {
		return problem
	}
	return problem + "; " + remedy
}

// UnmetParts is Unmet with the remedy apart.
func UnmetParts(s layout.Settings, name string) (problem, remedy string) {
	for _, r := range requirements {
		if slices.Contains(r.names, name) && Value(s, r.other) == r.off {
			return "has no effect " + r.message, r.remedy
		}
	}
	return "", ""
}
