package ingress

import (
	"slices"

	"k8s.io/apimachinery/pkg/util/json"
	"k8s.io/utils/ptr"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"
)

// Unmarshal decodes an object of any release of Gateway API. The CRDs in a cluster may be older than the library.
func Unmarshal(text []byte, object any) error {
	route, ok := object.(*gatewayv1.HTTPRoute)
	if !ok {
		return json.Unmarshal(text, object)
	}
	_, err := UnmarshalHTTPRoute(text, route)
	return err
}

// IdleTimeouts has sessionPersistence.idleTimeout by the index of the rule.
// The library's type lacks that field, which the experimental CRDs before v1.6 have.
type IdleTimeouts map[int]gatewayv1.Duration

// UnmarshalHTTPRoute is Unmarshal for a route. It also returns what the library's type cannot hold.
func UnmarshalHTTPRoute(text []byte, route *gatewayv1.HTTPRoute) (IdleTimeouts, error) {
	if err := json.Unmarshal(text, route); err != nil {
		return nil, err
	}
	if !slices.ContainsFunc(route.Spec.Rules, hasSession) {
		return nil, nil
	}
	var earlier struct {
		Spec struct {
			Rules []struct {
				Session earlierSession `json:"sessionPersistence"`
			} `json:"rules"`
		} `json:"spec"`
	}
	if err := json.Unmarshal(text, &earlier); err != nil {
		return nil, err
	}
	timeouts := IdleTimeouts{}
	for i, rule := range earlier.Spec.Rules {
		rule.Session.copyRenamedTo(route.Spec.Rules[i].SessionPersistence)
		if rule.Session.IdleTimeout != "" {
			timeouts[i] = rule.Session.IdleTimeout
		}
	}
	return timeouts, nil
}

func hasSession(rule gatewayv1.HTTPRouteRule) bool { return rule.SessionPersistence != nil }

// earlierSession has the fields of sessionPersistence that v1.6 has removed, and those that v1.7 has renamed.
type earlierSession struct {
	IdleTimeout gatewayv1.Duration      `json:"idleTimeout"`
	Name        string                  `json:"sessionName"`
	Cookie      *gatewayv1.CookieConfig `json:"cookieConfig"`
}

func (s earlierSession) copyRenamedTo(p *gatewayv1.SessionPersistence) {
	if s.Name == "" && s.Cookie == nil {
		return
	}
	if isHeaderSession(p) {
		p.Header = &gatewayv1.HeaderConfig{Name: gatewayv1.HeaderName(s.Name)}
		return
	}
	cookie := ptr.Deref(s.Cookie, gatewayv1.CookieConfig{})
	cookie.Name = new(gatewayv1.CookieName(s.Name))
	p.Cookie = &cookie
}
