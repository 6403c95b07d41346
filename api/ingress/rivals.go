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
	// Matching costs the size of the expression times that of the path. These limit the sum for one host.
	stepsPerHost, stepsPerRule = 200_000, 4000
	// maxStemKey limits the lookups for one path.
	maxStemKey = 64
)

// rivalSearch has the rules of a host that come before the current one, by their positions.
type rivalSearch struct {
	*builder
	rules       []*rule
	firstOfPath map[samePath]int
	expressions map[string][]int // by stemKey
	steps       int              // that are left
}

type samePath struct {
	path             string
	exact, isDefault bool
}

// findRivals returns the first rival of each of the sorted rules, or nil.
func (b *builder) findRivals(rules []*rule) []*rule {
	rivals := make([]*rule, len(rules))
	if len(rules) < 2 {
		return rivals
	}
	s := rivalSearch{builder: b, rules: rules, firstOfPath: map[samePath]int{}, expressions: map[string][]int{},
		steps: stepsPerHost + stepsPerRule*len(rules)}
	for i, r := range rules {
		if r.written == "" {
			continue
		}
		if first := s.firstExpression(r, s.firstWithPath(r, i)); first < i {
			rivals[i] = rules[first]
		}
		if r.isExpression() {
			key := stemKey(r.stem)
			s.expressions[key] = append(s.expressions[key], i)
		}
	}
	return rivals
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
	example := r.stem
	if r.role != exactRole {
		example += unremarkableSuffix
	}
	key := stemKey(example)
	for end := range len(key) + 1 {
		for _, at := range s.expressions[key[:end]] {
			if at >= first || s.steps < 0 {
				break
			}
			if s.matches(s.rules[at], example) && (!r.isExpression() || s.matches(r, example)) {
				first = at
			}
		}
	}
	if s.steps < 0 && r.cover != nil {
		r.report.warnAlso(problemf(reasonPathConflict, "The host has too many regular expressions to check whether a "+
			"longer one takes the requests of this Ingress, without its protection. Move some to another host"))
	}
	return first
}

// compiledPath is the expression of a rule. The zero value matches nothing.
type compiledPath struct {
	*regexp.Regexp
	instructions int
}

func (s *rivalSearch) matches(r *rule, path string) bool {
	compiled, known := s.compiled[r.Match.Path]
	if !known {
		// Only the refusal of an HTTPRoute can be invalid here, and that serves no request.
		if size, err := matchBytes(&r.Match); err == nil {
			compiled.Regexp, _ = regexp.Compile(`^(?:` + r.Match.Path + `)$`)
			compiled.instructions = size / instructionBytes
		}
		s.compiled[r.Match.Path] = compiled
	}
	s.steps -= 1 + compiled.instructions*len(path)
	return s.steps >= 0 && compiled.Regexp != nil && compiled.MatchString(path)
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
	conditional := rival.methods+rival.headers+rival.parameters > 0
	if repeated || (conditional && r.cover == nil) {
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
