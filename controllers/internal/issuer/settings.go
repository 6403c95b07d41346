package issuer

import (
	"cmp"
	"fmt"
	"maps"
	"net/mail"
	"net/netip"
	"net/url"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/util/cert"

	"github.com/shepherd-project/shepherd/api/ingress"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
)

// settings are the content of a ConfigMap that ingress.ACMEConfigMap names.
type settings struct {
	directory, email string
	trust            []byte
	public           []netip.Prefix
	// problem, if set, forbids any request to the CA.
	problem
}

// problem is why a certificate is not issued, as an event's reason and message.
type problem struct{ reason, message string }

// readSettings takes the name of a CA, or "" for the cluster's. A named one has the public addresses
// of that too.
func readSettings(w *plan.World, ca string) settings {
	var data map[string]string
	name := ingress.ACMEConfigMap(ca)
	if c := plan.Lookup[*corev1.ConfigMap](w, res.ConfigMaps, system, name); c != nil {
		data = c.Data
	} else if ca != "" {
		return settings{problem: problem{"ACMESettingsInvalid", fmt.Sprintf("%s names the ConfigMap %s/%.300s, which does not exist: an administrator creates it with sheepctl publish --acme-directory",
			ingress.AnnotationACME, system, name)}}
	}
	s := parseSettings(data)
	s.message = strings.Replace(s.message, system+"/"+wire.ACMEConfigMap, system+"/"+name, 1)
	if ca != "" {
		s.public = append(s.public, readSettings(w, "").public...)
	}
	return s
}

func parseSettings(data map[string]string) settings {
	s := settings{directory: cmp.Or(strings.TrimSpace(data[wire.ACMEDirectory]), wire.DefaultACMEDirectory)}
	for _, key := range slices.Sorted(maps.Keys(data)) {
		if err := s.set(key, strings.TrimSpace(data[key])); err != nil {
			s.problem = problem{"ACMESettingsInvalid", fmt.Sprintf("%s in the ConfigMap %s/%s: %v", key, system, wire.ACMEConfigMap, err)}
			return s
		}
	}
	if strings.TrimSpace(data[wire.ACMEAcceptedTerms]) != s.directory {
		s.problem = problem{"TermsNotAccepted", fmt.Sprintf("the terms of the CA %s are not accepted: an administrator must run sheepctl publish --accept-terms", s.directory)}
	}
	return s
}

func (s *settings) set(key, value string) error {
	switch key {
	case wire.ACMEAcceptedTerms:
	case wire.ACMEDirectory:
		if u, err := url.Parse(s.directory); err != nil || u.Scheme != "https" || u.Host == "" {
			return fmt.Errorf("%q is not an https URL", value)
		}
	case wire.ACMEEmail:
		if a, err := mail.ParseAddress(value); value != "" && (err != nil || a.Address != value) {
			return fmt.Errorf("%q is not an email address", value)
		}
		s.email = value
	case wire.ACMETrust:
		if s.trust = []byte(value); value != "" {
			_, err := cert.ParseCertsPEM(s.trust)
			return err
		}
	case wire.ACMEPublicAddresses:
		for _, text := range strings.Fields(strings.ReplaceAll(value, ",", " ")) {
			prefix, err := netip.ParsePrefix(text)
			if ip, bad := netip.ParseAddr(text); bad == nil {
				prefix, err = ip.Prefix(ip.BitLen())
			}
			if err != nil {
				return fmt.Errorf("%q is neither an IP address nor a CIDR", text)
			}
			s.public = append(s.public, prefix)
		}
	default:
		return fmt.Errorf("unknown key; use %s", strings.Join([]string{wire.ACMEDirectory, wire.ACMEAcceptedTerms, wire.ACMEEmail, wire.ACMETrust, wire.ACMEPublicAddresses}, ", "))
	}
	return nil
}
