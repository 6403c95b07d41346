package ingress

import (
	"regexp"
	"slices"
	"strings"
)

// reasonPathConflict is the Problem of an Ingress with a path whose requests go to another rule.
const reasonPathConflict = "PathConflict"

// A rule's rival is an earlier rule that takes its requests as a whole: one with the same path, or an
// expression such as /(.*) ahead of /api. An exception such as /api/public or /.*\.css is no rival.
// An expression is judged by whether it matches a request below the path that nobody would single out.
const unremarkableSuffix = "/~q/~z"

const (
	// Matching costs the size of the expression times that of the path. These limit the sums for one host.
	// Protected rules have their own, because for them an expression that was not tried counts as a rival.
	openSteps, protectedSteps = 200_000, 5_000_000
	// maxStemKey limits the lookups for one path.
	maxStemKey = 64
)

// rivalSearch has the rules of a host that come before the current one, by their positions.
type rivalSearch struct {
	*builder
	rules                     []*rule
	firstOfPath               map[samePath]int
	expressions               map[string][]int // by stemKey
	host                      hostName
	openSteps, protectedSteps int // that are left
	covers                    []*rule
}

type samePath struct {
	path             string
	exact, isDefault bool
}

// findCovers returns the covers of a host's sorted rules, each ahead of its rule's rivals, and warns of those.
func (b *builder) findCovers(host hostName, rules []*rule) []*rule {
	s := rivalSearch{builder: b, host: host, rules: rules, openSteps: openSteps, protectedSteps: protectedSteps,
		firstOfPath: map[samePath]int{}, expressions: map[string][]int{}}
	for i, r := range rules {
		if r.written == "" {
			continue
		}
		var rival *rule
		if first := s.firstExpression(r, s.firstWithPath(r, i)); first < i {
			rival = rules[first]
		}
		r.warnOfRival(host, rival)
		if cover := r.placeCover(rival); cover != nil {
			s.covers = append(s.covers, cover)
		}
		if r.isExpression() {
			key := stemKey(r.stem)
			s.expressions[key] = append(s.expressions[key], i)
		}
	}
	return s.covers
}

// firstWithPath returns the position of the first rule with the path of r, which is at position own.
func (s *rivalSearch) firstWithPath(r *rule, own int) int {
	if r.precedence == regexpPath {
		return own
	}
	key := samePath{path: r.path, exact: r.role == exactRole, isDefault: r.precedence == defaultBackend}
	if first, ok := s.firstOfPath[key]; ok {
		return first
	}
	s.firstOfPath[key] = own
	return own
}

// firstExpression returns the position of the first expression that is a rival of r, if that is less than first.
func (s *rivalSearch) firstExpression(r *rule, first int) int {
	if len(s.expressions) == 0 || r.precedence == defaultBackend {
		return first
	}
	protected := r.cover != nil || r.refused
	steps := &s.openSteps
	if protected {
		steps = &s.protectedSteps
	}
	example := s.example(r, steps)
	key := stemKey(example)
	for end := range len(key) + 1 {
		for _, at := range s.expressions[key[:end]] {
			if at >= first || (*steps < 0 && !protected) {
				break
			}
			matched := s.matches(s.rules[at], example, steps)
			untried := *steps < 0 && protected
			if untried && r.report != nil {
				r.report.warnAlso(problemf(reasonPathConflict, "The host has too many regular expressions to compare, so "+
					"the protection of this Ingress applies to longer paths too. Move some to another host"))
			}
			if untried || (matched && !s.coverConditions(r, s.rules[at])) {
				first = at
			}
		}
	}
	return first
}

// example returns a typical path of a rule.
func (s *rivalSearch) example(r *rule, steps *int) string {
	path := r.stem
	if r.isExpression() {
		if parsed, err := parseExpression(r.Match.Path); err == nil { // see matches for the error
			path = shortestMatch(parsed)
		}
	}
	below := strings.TrimSuffix(path, "/") + unremarkableSuffix
	if r.role == exactRole || (r.isExpression() && !s.matches(r, below, steps)) {
		return path
	}
	return below
}

// coverConditions adds a cover for only the requests that meet a rival's conditions, and reports whether it has.
// For all other requests, the exceptions between the two rules stay open.
func (s *rivalSearch) coverConditions(r, rival *rule) bool {
	if r.cover == nil || !rival.hasConditions() {
		return false
	}
	cover := r.placeCover(rival)
	cover.Match.Method = rival.Match.Method
	cover.Match.Headers = rival.Match.Headers
	cover.Match.Query = rival.Match.Query
	if s.charge(r.object.GetNamespace(), usage{rules: 1, ruleBytes: jsonBytes(&cover.Rule)}) != nil {
		return false
	}
	s.covers = append(s.covers, cover)
	r.warnOfRival(s.host, rival)
	return true
}

// compiledPath is the expression of a rule. The zero value matches nothing.
type compiledPath struct {
	*regexp.Regexp
	instructions int
}

// matches subtracts its cost from steps, and reports false if that leaves none.
func (s *rivalSearch) matches(r *rule, path string, steps *int) bool {
	if *steps < 0 {
		return false
	}
	compiled, known := s.compiled[r.Match.Path]
	if !known {
		// Only the refusal of an HTTPRoute can be invalid here, and that serves no request.
		if parsed, err := parseExpression(r.Match.Path); err == nil {
			compiled.Regexp, _ = regexp.Compile(`^(?:` + r.Match.Path + `)$`)
			compiled.instructions = instructions(parsed)
		}
		s.compiled[r.Match.Path] = compiled
	}
	*steps -= 1 + compiled.instructions*len(path)
	return *steps >= 0 && compiled.Regexp != nil && compiled.MatchString(path)
}

// stemKey returns a prefix of a stem that has one spelling for all the paths that begin with the stem.
func stemKey(stem string) string {
	stem = stem[:min(len(stem), maxStemKey)]
	if end := strings.IndexFunc(stem, func(c rune) bool { return c == '.' || c > '~' }); end >= 0 {
		stem = stem[:end]
	}
	return strings.ToLower(stem)
}

func (r *rule) warnOfRival(host hostName, rival *rule) {
	if r.report == nil || rival == nil || r.precedence == challenge {
		return
	}
	repeated := rival.object == r.object && rival.path == r.path
	if repeated || (rival.hasConditions() && r.cover == nil) {
		return
	}
	effect := ""
	if r.cover != nil && rival.object != r.object {
		effect = ", and must pass the protection of both"
	}
	r.report.warnAlso(problemf(reasonPathConflict,
		"Requests for %.100s on %s go to %.100s of %s, which is longer or older%s. Remove or change one of the two",
		r.written, host.name, rival.written, rival.Route, effect))
}

// noteOverlaps tells where a cover or a partial match reaches the requests of a later rule, or of a less
// specific host. Those are served otherwise than by ingress-nginx.
func noteOverlaps(host hostName, rules []*rule, fallsThrough bool) {
	for i, r := range rules {
		if r.report == nil || len(r.report.notes) == maxNotes {
			continue
		}
		later := rules[i+1:]
		overlapsAnother := func(other *rule) bool { return other.object != r.object && r.overlaps(other) }
		switch {
		case r.Match.Partial != "" && (fallsThrough || slices.ContainsFunc(later, r.overlaps)):
			r.report.note("Path %.100s on %s also gets requests such as %.100[1]s-x, which must still pass the protection "+
				"of any route that would get them otherwise. To end it at a slash, use the pathType Prefix",
				r.written, host.name)
		case r.GuardOnly && r.lead == 0 && slices.ContainsFunc(later, overlapsAnother):
			r.report.note("The protection of %.100s on %s also applies to its other spellings, such as those in "+
				"capitals, although another route serves them. If that is not meant, use separate hosts",
				r.written, host.name)
		}
	}
}

// overlaps reports whether other may serve a request that r matches.
func (r *rule) overlaps(other *rule) bool {
	shared := min(len(r.stem), len(other.stem))
	return !other.GuardOnly && strings.EqualFold(r.stem[:shared], other.stem[:shared])
}
