package podparity

import (
	"cmp"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"
)

// results are those of both sides for one case.
type results struct {
	*testCase
	kubernetes, shepherd facts
}

func (r results) container(m mismatch) (container, bool) {
	name, _, _ := strings.Cut(m.subject, "/")
	all := r.containers()
	if i := slices.IndexFunc(all, func(c container) bool { return c.Name == name }); i >= 0 {
		return all[i], true
	}
	return container{}, false
}

// dependsOnTiming reports whether the fact is of a sidecar that only one side has heard. A pod whose app container
// cannot start may end before its sidecar has reported.
func (r results) dependsOnTiming(m mismatch) bool {
	c, ok := r.container(m)
	if !ok || c.role != sidecar || m.fact == "start" || r.kubernetes["pod start"] == "" || r.shepherd["pod start"] == "" {
		return false
	}
	return r.kubernetes[c.Name+" Uid"] == "" || r.shepherd[c.Name+" Uid"] == ""
}

// followsFromGroups reports whether a side misses a file because it lacks the group of the file, or of a directory
// above it. The facts Gid and Groups then have the cause.
func (r results) followsFromGroups(m mismatch) bool {
	c, ok := r.container(m)
	_, file, isPath := strings.Cut(m.fact, " /")
	if !ok || !isPath {
		return false
	}
	lacksGroup := func(side, other facts, result string) bool {
		if result != none && result != "permission denied" {
			return false
		}
		has, otherHas := strings.Fields(side[c.Name+" Groups"]), strings.Fields(other[c.Name+" Groups"])
		for at := "/" + file; at != "/"; at = path.Dir(at) {
			var kind string
			var mode, owner, group int
			if _, err := fmt.Sscanf(other[c.Name+" file "+at], "%s %o %d:%d", &kind, &mode, &owner, &group); err != nil {
				continue // a link, or a mount point without a fact
			}
			needsGroup := (mode>>3)&^mode&0o7 != 0 && strconv.Itoa(owner) != side[c.Name+" Uid"]
			if needsGroup && slices.Contains(otherHas, strconv.Itoa(group)) && !slices.Contains(has, strconv.Itoa(group)) {
				return true
			}
		}
		return false
	}
	return lacksGroup(r.kubernetes, r.shepherd, m.kubernetes) || lacksGroup(r.shepherd, r.kubernetes, m.shepherd)
}

var seenAt = regexp.MustCompile(`(config\.seen=")[^"]*`)

// reduce removes what both results have in common, and replaces values that follow from the case by placeholders.
// A Fact can then name both results without a wildcard.
func (r results) reduce(m *mismatch) {
	c, _ := r.container(*m)
	switch {
	case m.fact == "status order":
		r.reduceOrder(m)
	case c.Container == nil:
	case m.fact == "status.volumeMounts":
		m.kubernetes, m.shepherd = nameMounts(c, m.kubernetes), nameMounts(c, m.shepherd)
	case m.kubernetes == none || m.shepherd == none:
	case m.fact == "Gid" && m.shepherd == groupOfImage(c):
		m.shepherd = imageGroup
	case m.fact == "Groups":
		r.reduceGroups(c, m)
	case strings.HasPrefix(m.fact, "Cap"):
		kubernetes, shepherd := must(strconv.ParseUint(m.kubernetes, 16, 64)), must(strconv.ParseUint(m.shepherd, 16, 64))
		m.kubernetes, m.shepherd = listBits(kubernetes&^shepherd), listBits(shepherd&^kubernetes)
	case strings.HasPrefix(m.fact, "content "):
		m.kubernetes, m.shepherd = trimCommonLines(seenAt.ReplaceAllString(m.kubernetes, "$1<time>"), m.shepherd)
	}
}

func (r results) reduceOrder(m *mismatch) {
	var names []string
	for _, c := range r.Pod.Spec.Containers {
		names = append(names, c.Name)
	}
	if m.kubernetes == strings.Join(slices.Sorted(slices.Values(names)), " ") && m.shepherd == strings.Join(names, " ") {
		m.kubernetes, m.shepherd = "<by name>", "<as in the spec>"
	}
}

// nameMounts replaces a list of mount statuses that only repeats the spec and the token's mount.
func nameMounts(c container, result string) string {
	for mode, name := range map[corev1.RecursiveReadOnlyMode]string{
		corev1.RecursiveReadOnlyDisabled: "<the spec's mounts, not recursive>",
		corev1.RecursiveReadOnlyEnabled:  "<the spec's mounts, recursive>",
	} {
		token := corev1.VolumeMount{Name: "kube-api-access", MountPath: tokenDir, ReadOnly: true}
		var want []corev1.VolumeMountStatus
		for _, m := range append(slices.Clip(c.VolumeMounts), token) {
			s := corev1.VolumeMountStatus{Name: m.Name, MountPath: m.MountPath, ReadOnly: m.ReadOnly}
			if m.ReadOnly {
				s.RecursiveReadOnly = &mode
			}
			want = append(want, s)
		}
		hasReadOnly := strings.Contains(result, `"readOnly"`)
		isListed := result == compact(want) || result == compact(want[:len(want)-1])
		if isListed && (hasReadOnly || mode == corev1.RecursiveReadOnlyDisabled) {
			return name
		}
	}
	return result
}

const imageGroup = "<the image's group>"

// groupOfImage returns the number of the group in the image's USER, or "".
func groupOfImage(c container) string {
	_, group, _ := strings.Cut(images()[c.Image].Config.User, ":")
	return cmp.Or(map[string]string{"staff": "50"}[group], group)
}

// reduceGroups keeps the groups that only one side has, and names those whose origin is known.
func (r results) reduceGroups(c container, m *mismatch) {
	security := ptr.Deref(r.Pod.Spec.SecurityContext, corev1.PodSecurityContext{})
	primary, user := r.kubernetes[c.Name+" Gid"], r.shepherd[c.Name+" Uid"]
	var requested []string
	for _, group := range append(slices.Clip(security.SupplementalGroups), ptr.Deref(security.FSGroup, -1)) {
		requested = append(requested, fmt.Sprint(group))
	}
	only := func(side, other string, names map[string]string) string {
		var groups []string
		for group := range strings.FieldsSeq(side) {
			if slices.Contains(strings.Fields(other), group) {
				continue
			}
			if name := names[group]; name != "" && !slices.Contains(requested, group) {
				group = name
			}
			groups = append(groups, group)
		}
		return strings.Join(groups, " ")
	}
	ofShepherd := map[string]string{}
	if user == "0" || user == "1000" { // root and app have groups with their own names and numbers
		ofShepherd[user] = "<the group of the user's name>"
	}
	if group := groupOfImage(c); group == r.shepherd[c.Name+" Gid"] {
		ofShepherd[group] = imageGroup
	}
	m.kubernetes, m.shepherd = only(m.kubernetes, m.shepherd, map[string]string{primary: "<the primary group>"}),
		only(m.shepherd, m.kubernetes, ofShepherd)
}

func listBits(mask uint64) string {
	var bits []string
	for bit := range 64 {
		if mask&(1<<bit) != 0 {
			bits = append(bits, fmt.Sprint("bit ", bit))
		}
	}
	return strings.Join(bits, ", ")
}

// trimCommonLines removes the lines with which both texts begin, and those with which both end.
func trimCommonLines(a, b string) (string, string) {
	x, y := strings.Split(a, "\n"), strings.Split(b, "\n")
	for len(x) > 0 && len(y) > 0 && x[0] == y[0] {
		x, y = x[1:], y[1:]
	}
	for len(x) > 0 && len(y) > 0 && x[len(x)-1] == y[len(y)-1] {
		x, y = x[:len(x)-1], y[:len(y)-1]
	}
	return strings.Join(x, "\n"), strings.Join(y, "\n")
}
