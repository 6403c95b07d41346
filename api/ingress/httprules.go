package ingress

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"regexp/syntax"
	"slices"
	"strings"
	"time"

	"golang.org/x/net/http/httpguts"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/utils/ptr"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/shepherd-project/shepherd/api/ingress/routetable"
)

// translateRules returns the rules of an HTTPRoute, and why it is rejected as a whole. If it is not
// attached, its references are only checked: they must not bring a Service into the table.
func (b *builder) translateRules(r *RouteReport, attached bool) (rules []rule, rejected *Problem) {
	route := r.Object
	t := &ruleTranslator{builder: b, report: r, attached: attached, refusal: findProtection("this HTTPRoute", route.Annotations, false)}
	specs, valid := route.Spec.Rules, 0
	if len(specs) == 0 {
		specs = []gatewayv1.HTTPRouteRule{{}}
	}
	for i := range specs {
		t.index = i
		some, err := t.rules(&specs[i])
		if rules = append(rules, some...); err == nil {
			valid++
		} else if r.Invalid == nil {
			r.Invalid = problemf(gatewayv1.RouteReasonUnsupportedValue, "Dropped Rule spec.rules[%d], whose requests get status 500: %v", i, err)
		}
	}
	switch {
	case t.refusal != nil && t.refusal.wholeHost:
		return refuseHost(route, routeName(route), http.StatusInternalServerError), &t.refusal.Problem
	case t.refusal != nil:
		return refuseAll(rules), &t.refusal.Problem
	case valid == 0:
		return rules, r.Invalid
	}
	return rules, nil
}

// ruleTranslator translates the rules of one HTTPRoute.
type ruleTranslator struct {
	*builder
	report   *RouteReport
	attached bool
	refusal  *refusal
	index    int // of the rule that is being translated
}

// ignore records that the rule is served without a field, if there is a reason. Only a field that may be a protection
// takes a rule down.
func (t *ruleTranslator) ignore(field string, reason error) {
	if reason != nil && t.report.Ignored == nil {
		t.report.Ignored = problemf(gatewayv1.RouteReasonUnsupportedValue, "spec.rules[%d] is served without %s: %v", t.index, field, reason)
	}
}

// rules returns one for each match. With an error they are refusals.
func (t *ruleTranslator) rules(spec *gatewayv1.HTTPRouteRule) (rules []rule, err error) {
	route := t.report.Object
	action, err := t.action(spec)
	session, badSession := t.session(spec.SessionPersistence, t.index)
	if badSession != nil {
		t.ignore("sessionPersistence", badSession)
		session = nil
	}
	for i := range action.Targets {
		action.Targets[i].Session = session
	}
	matches, shared := spec.Matches, actionBytes(&action)
	if len(matches) == 0 {
		matches = []gatewayv1.HTTPRouteMatch{{}}
	}
	protected := err != nil || t.refusal != nil
	for i := range matches {
		match, invalid := translateMatch(&matches[i])
		size, badRegexp := matchBytes(&match)
		err = cmp.Or(err, invalid, badRegexp)
		r := newRule(route, routeName(route), match)
		if badRegexp != nil {
			if !protected && isTypo(match) {
				continue
			}
			r.Match, size = widen(match)
		}
		action.Route, action.Match = r.Route, r.Match
		r.Rule, r.bytes = action, shared+size+len(r.Route)
		rules = append(rules, r)
	}
	if err != nil {
		rules = refuseAll(rules)
	}
	return rules, err
}

// refuseAll returns the refusals of an HTTPRoute's rules. Implementations differ in whether an
// expression must match to the end of the path, and in its case.
func refuseAll(rules []rule) []rule {
	rules = slices.Clone(rules)
	for i := range rules {
		r := &rules[i]
		if !r.refused && r.Match.PathType == routetable.PathRegexp {
			r.Match.Path = "(?is:" + r.Match.Path + ")(?s:.*)"
		}
		r.refuse(http.StatusInternalServerError)
		r.lead = 1
	}
	return rules
}

// anyValue is the expression that stands in for a condition that the proxy cannot evaluate.
const anyValue = "(?s).*"

// widen replaces the expressions that the proxy cannot compile, such as those of PCRE, by ones that
// match at least as much. It also returns the size of the result.
func widen(m routetable.Match) (routetable.Match, int) {
	compiles := func(expression string) bool {
		_, err := matchBytes(&routetable.Match{PathType: routetable.PathRegexp, Path: expression})
		return err == nil
	}
	if m.PathType == routetable.PathRegexp && !compiles(m.Path) {
		m.Path = patternPrefix(m.Path) + ".*"
	}
	for _, values := range [][]routetable.ValueMatch{m.Headers, m.Query} {
		for i, v := range values {
			if v.Regexp && !compiles(v.Value) {
				values[i].Value = anyValue
			}
		}
	}
	size, err := matchBytes(&m)
	if err != nil { // even the prefix is too large
		return routetable.Match{}, partOverhead
	}
	return m, size
}

// isTypo reports whether a path is no expression in any dialect, and shows no prefix that was meant.
// It would have matched nothing, so it must not close the whole host.
func isTypo(m routetable.Match) bool {
	_, err := parseExpression(m.Path)
	failure, ok := errors.AsType[*syntax.Error](err)
	return ok && m.PathType == routetable.PathRegexp && patternPrefix(m.Path) == "" &&
		slices.Contains([]syntax.ErrorCode{syntax.ErrMissingParen, syntax.ErrUnexpectedParen, syntax.ErrMissingBracket, syntax.ErrMissingRepeatArgument}, failure.Code)
}

// translateMatch returns, even with an error, a match for all that m may have meant.
func translateMatch(m *gatewayv1.HTTPRouteMatch) (out routetable.Match, err error) {
	path := ptr.Deref(m.Path, gatewayv1.HTTPPathMatch{})
	out.Path, out.Method = ptr.Deref(path.Value, "/"), string(ptr.Deref(m.Method, ""))
	switch kind := ptr.Deref(path.Type, gatewayv1.PathMatchPathPrefix); kind {
	case gatewayv1.PathMatchPathPrefix:
	case gatewayv1.PathMatchExact:
		out.PathType = routetable.PathExact
	case gatewayv1.PathMatchRegularExpression:
		out.PathType = routetable.PathRegexp
	default:
		out.PathType, out.Path = routetable.PathRegexp, patternPrefix(out.Path)+".*"
		err = fmt.Errorf("the path type %s is not supported", kind)
	}
	// Of several conditions on one name only the first counts.
	add := func(to *[]routetable.ValueMatch, name, value, kind string) {
		if slices.ContainsFunc(*to, func(o routetable.ValueMatch) bool { return o.Name == name }) {
			return
		}
		if kind != "RegularExpression" && kind != "Exact" {
			value, err = anyValue, fmt.Errorf("the match type %s is not supported", kind)
		}
		*to = append(*to, routetable.ValueMatch{Name: name, Value: value, Regexp: kind != "Exact"})
	}
	for _, h := range m.Headers {
		add(&out.Headers, http.CanonicalHeaderKey(string(h.Name)), h.Value, string(ptr.Deref(h.Type, gatewayv1.HeaderMatchExact)))
	}
	for _, q := range m.QueryParams {
		add(&out.Query, string(q.Name), q.Value, string(ptr.Deref(q.Type, gatewayv1.QueryParamMatchExact)))
	}
	return out, err
}

// action returns what a rule does with its requests.
func (t *ruleTranslator) action(spec *gatewayv1.HTTPRouteRule) (out routetable.Rule, err error) {
	for i := range spec.Filters {
		err = cmp.Or(err, t.applyFilter(&out, &spec.Filters[i]))
	}
	for i := range spec.BackendRefs {
		ref := &spec.BackendRefs[i]
		var own routetable.Rule
		for j := range ref.Filters {
			err = cmp.Or(err, t.applyFilter(&own, &ref.Filters[j]))
		}
		if own.Redirect != nil || own.Rewrite != nil || own.CORS != nil {
			err = errors.New("a backendRef supports only the filters RequestHeaderModifier and ResponseHeaderModifier")
		}
		key, problem := t.resolve(&ref.BackendObjectReference)
		t.report.BadReference = cmp.Or(t.report.BadReference, problem)
		out.Targets = append(out.Targets, routetable.Target{
			Backend: key, Weight: uint32(max(ptr.Deref(ref.Weight, 1), 0)), RequestHeaders: own.RequestHeaders, ResponseHeaders: own.ResponseHeaders})
	}
	if spec.Retry != nil && ptr.Deref(spec.Retry.Attempts, 1) > 0 {
		t.ignore("retry", errors.New("it is not supported, and only a request that a pod has refused goes to another one"))
	}
	timeouts := ptr.Deref(spec.Timeouts, gatewayv1.HTTPRouteTimeouts{})
	var errRequest, errBackend error
	out.Timeout, errRequest = translateTimeout(timeouts.Request)
	out.BackendTimeout, errBackend = translateTimeout(timeouts.BackendRequest)
	t.ignore("one of its timeouts", cmp.Or(errRequest, errBackend))
	return out, err
}

// translateTimeout returns a negative duration for "0s", which turns the timeout off.
func translateTimeout(text *gatewayv1.Duration) (time.Duration, error) {
	if text == nil {
		return 0, nil
	}
	d, err := time.ParseDuration(string(*text))
	if err != nil {
		return 0, err
	}
	return cmp.Or(d, -1), nil
}

func (t *ruleTranslator) resolve(ref *gatewayv1.BackendObjectReference) (key string, problem *Problem) {
	namespace := t.report.Object.Namespace
	service := referenced(namespace, ref.Namespace, ref.Name)
	switch {
	case ptr.Deref(ref.Group, "") != "" || ptr.Deref(ref.Kind, "Service") != "Service":
		return "", problemf(gatewayv1.RouteReasonInvalidKind, "Backend %s is not a Service", ref.Name)
	case !t.permits(KindHTTPRoute, namespace, "Service", service):
		return "", problemf(gatewayv1.RouteReasonRefNotPermitted, "No ReferenceGrant in namespace %s lets this HTTPRoute use Service %s", service.Namespace, service.Name)
	}
	t.refusal = t.refusal.and(t.service(service).refusal)
	known := t.out.Backends.Len()
	key, problem = t.backend(service, networkingv1.ServiceBackendPort{Number: ptr.Deref(ref.Port, 0)}, "")
	if !t.attached && t.out.Backends.Len() > known {
		t.out.Backends.Delete(key)
	}
	return key, problem
}

func (t *ruleTranslator) applyFilter(out *routetable.Rule, f *gatewayv1.HTTPRouteFilter) (err error) {
	switch {
	case f.Type == gatewayv1.HTTPRouteFilterRequestHeaderModifier && f.RequestHeaderModifier != nil:
		out.RequestHeaders, err = t.translateHeaders(f.RequestHeaderModifier)
	case f.Type == gatewayv1.HTTPRouteFilterResponseHeaderModifier && f.ResponseHeaderModifier != nil:
		out.ResponseHeaders, err = t.translateHeaders(f.ResponseHeaderModifier)
	case f.Type == gatewayv1.HTTPRouteFilterRequestRedirect && f.RequestRedirect != nil:
		r := f.RequestRedirect
		out.Redirect = &routetable.Redirect{Scheme: ptr.Deref(r.Scheme, ""), Host: string(ptr.Deref(r.Hostname, "")),
			Port: uint16(ptr.Deref(r.Port, 0)), Status: ptr.Deref(r.StatusCode, http.StatusFound)}
		out.Redirect.Path, err = translatePath(r.Path)
	case f.Type == gatewayv1.HTTPRouteFilterURLRewrite && f.URLRewrite != nil:
		out.Rewrite = &routetable.Rewrite{Host: string(ptr.Deref(f.URLRewrite.Hostname, ""))}
		out.Rewrite.Path, err = translatePath(f.URLRewrite.Path)
	case f.Type == gatewayv1.HTTPRouteFilterCORS && f.CORS != nil:
		out.CORS, err = translateCORS(f.CORS)
	case f.Type == gatewayv1.HTTPRouteFilterRequestMirror:
		t.ignore("its filter RequestMirror", errors.New("it is not supported"))
	case f.ExtensionRef != nil:
		t.report.BadReference = cmp.Or(t.report.BadReference, problemf(gatewayv1.RouteReasonInvalidKind, "Filter %s %s is not supported", f.ExtensionRef.Kind, f.ExtensionRef.Name))
		fallthrough
	default:
		err = fmt.Errorf("the filter %s is not supported", f.Type)
	}
	return err
}

func translatePath(m *gatewayv1.HTTPPathModifier) (*routetable.PathRewrite, error) {
	switch {
	case m == nil:
		return nil, nil
	case m.Type == gatewayv1.FullPathHTTPPathModifier && m.ReplaceFullPath != nil:
		return &routetable.PathRewrite{Value: *m.ReplaceFullPath}, nil
	case m.Type == gatewayv1.PrefixMatchHTTPPathModifier && m.ReplacePrefixMatch != nil:
		return &routetable.PathRewrite{Value: *m.ReplacePrefixMatch, Prefix: true}, nil
	}
	return nil, fmt.Errorf("the path modifier %s is not supported", m.Type)
}

// framingHeaders delimit messages on connections that many routes share.
var framingHeaders = wordSet("content-length transfer-encoding connection upgrade te trailer")

var webSocketHeaders = []string{"connection: upgrade", "connection: keep-alive, upgrade", "upgrade: websocket"}

func (t *ruleTranslator) translateHeaders(f *gatewayv1.HTTPHeaderFilter) (out routetable.HeaderChanges, err error) {
	check := func(name, value string) routetable.Header {
		if !httpguts.ValidHeaderFieldName(name) || !httpguts.ValidHeaderFieldValue(value) {
			err = fmt.Errorf("the header %.100q has an invalid name or value", name)
		} else if framingHeaders[strings.ToLower(name)] {
			err = fmt.Errorf("the header %s cannot be changed", name)
		}
		return routetable.Header{Name: name, Value: value}
	}
	// Recipes for WebSockets set Connection and Upgrade, which the proxy does by itself. Any other change may block upgrades.
	values := func(headers []gatewayv1.HTTPHeader) (list []routetable.Header) {
		for _, h := range headers {
			if slices.Contains(webSocketHeaders, strings.ToLower(string(h.Name)+": "+h.Value)) {
				t.ignore("its header "+string(h.Name), errors.New("only the proxy sets that header"))
			} else {
				list = append(list, check(string(h.Name), h.Value))
			}
		}
		return list
	}
	out.Set, out.Add = values(f.Set), values(f.Add)
	for _, name := range f.Remove {
		out.Remove = append(out.Remove, check(name, "").Name)
	}
	return out, err
}
