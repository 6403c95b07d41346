package podparity

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
)

// mismatch is one fact that differs.
type mismatch struct{ subject, fact, context, kubernetes, shepherd string }

func (m mismatch) String() string {
	return fmt.Sprintf("%s [%s]: %s | %s", m.fact, m.context, m.kubernetes, m.shepherd)
}

var details = regexp.MustCompile(`(^| )/\S*|\d+`)

// kind is equal for mismatches that probably have one cause.
func (m mismatch) kind() string {
	return fmt.Sprintf("%.70s", details.ReplaceAllString(fmt.Sprintf("%s: %.25s | %.25s", m.fact, m.kubernetes, m.shepherd), "_"))
}

// compare returns the facts of a case that differ. If a container starts on only one side, all else follows from that.
func compare(c *testCase, kubernetes, shepherd facts) (all []mismatch) {
	both := maps.Clone(kubernetes)
	maps.Copy(both, shepherd)
	show := func(side facts, name string) string {
		value, known := side[name]
		if !known {
			return none
		}
		if before, options, has := strings.Cut(value, "\noptions "); has { // the kubelet takes their order from a map
			value = before + "\noptions " + strings.Join(slices.Sorted(slices.Values(strings.Fields(options))), " ")
		}
		return value
	}
	for _, name := range slices.Sorted(maps.Keys(both)) {
		subject, fact, _ := strings.Cut(name, " ")
		m := mismatch{subject: subject, fact: fact, kubernetes: show(kubernetes, name), shepherd: show(shepherd, name)}
		sides := results{c, kubernetes, shepherd}
		if m.kubernetes == m.shepherd || isUnobservable(fact) || sides.dependsOnTiming(m) || sides.followsFromGroups(m) {
			continue
		}
		sides.reduce(&m)
		m.kubernetes, m.shepherd = escape(m.kubernetes), escape(m.shepherd)
		m.context = contextOf(c, both, subject, fact)
		all = append(all, m)
	}
	starts := slices.DeleteFunc(slices.Clone(all), func(m mismatch) bool { return m.fact != "start" })
	if len(starts) > 1 {
		starts = slices.DeleteFunc(starts, func(m mismatch) bool { return m.subject == "pod" })
	}
	if len(starts) > 0 {
		return starts
	}
	return all
}

// none is the result of a side that lacks the fact.
const none = "none"

func escape(value string) string {
	quoted := strconv.Quote(value)
	return quoted[1 : len(quoted)-1]
}

// isUnobservable reports whether this machine's kernel lacks what the fact is about.
func isUnobservable(fact string) bool {
	if fact == "cgroup cpu.shares" {
		_, err := os.Stat("/sys/fs/cgroup/cgroup.controllers")
		return err == nil
	}
	return strings.HasPrefix(fact, "noswap ") && !hasNoswap()
}

var hasNoswap = sync.OnceValue(func() bool {
	tmpfs := must(unix.Fsopen("tmpfs", unix.FSOPEN_CLOEXEC))
	defer unix.Close(tmpfs)
	return unix.FsconfigSetFlag(tmpfs, "noswap") == nil
})

// contextOf names what is special about a fact's container and path, so that a pattern can be narrow.
func contextOf(c *testCase, seen facts, subject, fact string) string {
	name, _, _ := strings.Cut(subject, "/")
	all := c.containers()
	i := slices.IndexFunc(all, func(c container) bool { return c.Name == name })
	if i < 0 {
		return ""
	}
	words := traits(c, all[i])
	if seen[name+" status.lastState.terminated.reason"] == "StartError" {
		words = append(words, "started-at-second-try")
	}
	if _, file, isPath := strings.Cut(fact, " /"); isPath {
		words = append(words, place(c, all[i], seen, "/"+file)...)
	}
	return strings.Join(words, " ")
}

// traits lists the features of a container that deliberate differences depend on.
func traits(c *testCase, each container) (words []string) {
	own := cmp.Or(each.SecurityContext, &corev1.SecurityContext{})
	pod := cmp.Or(c.Pod.Spec.SecurityContext, &corev1.PodSecurityContext{})
	image := images()[each.Image]
	hasGroupOfImage := func(other container) bool {
		own := cmp.Or(other.SecurityContext, &corev1.SecurityContext{})
		return strings.Contains(images()[other.Image].Config.User, ":") && cmp.Or(own.RunAsUser, pod.RunAsUser, own.RunAsGroup, pod.RunAsGroup) == nil
	}
	isInNewHostPath := func(m corev1.VolumeMount) bool {
		host := volumeOf(c, m).HostPath
		return host != nil && strings.HasSuffix(host.Path, "/untyped") && m.SubPath+m.SubPathExpr != ""
	}
	setsRecursive := func(m corev1.VolumeMount) bool { return m.RecursiveReadOnly != nil }
	for word, has := range map[string]bool{
		"no-seccomp-profile":    own.SeccompProfile == nil && pod.SeccompProfile == nil,
		"group-of-image":        hasGroupOfImage(each),
		"beside-group-of-image": slices.ContainsFunc(c.containers(), hasGroupOfImage),
		"beside-nested-volume":  slices.ContainsFunc(c.containers(), hasNestedImageVolume),
		"subpath-of-new-path":   slices.ContainsFunc(each.VolumeMounts, isInNewHostPath),
		"member-of-own-name":    slices.Contains(image.Layers, alpineAccounts),
		"file-in-objects":       hasFileInObjects(c, each),
		"subpath-of-dot":        slices.ContainsFunc(each.VolumeMounts, func(m corev1.VolumeMount) bool { return m.SubPathExpr == "$(DIR)" }),
		"binary-variable":       c.Name == "binary-secret-in-a-variable",
		"host-network":          c.Pod.Spec.HostNetwork,
		"dots-in-workdir":       strings.Contains(each.WorkingDir, ".."),
		"comment-in-passwd":     slices.Contains(image.Layers, linkedAccounts),
		"terminal":              each.TTY,

		"no-recursive-read-only": !slices.ContainsFunc(each.VolumeMounts, setsRecursive),
	} {
		if has {
			words = append(words, word)
		}
	}
	if own.Capabilities != nil {
		for _, name := range own.Capabilities.Add {
			words = append(words, "adds-"+string(name))
		}
	}
	slices.Sort(words)
	return words
}

func volumeOf(c *testCase, m corev1.VolumeMount) *corev1.Volume {
	return &c.Pod.Spec.Volumes[slices.IndexFunc(c.Pod.Spec.Volumes, func(v corev1.Volume) bool { return v.Name == m.Name })]
}

// hasNestedImageVolume reports whether a VOLUME of the image lies in one of the container's mounts.
func hasNestedImageVolume(each container) bool {
	for volume := range images()[each.Image].Config.Volumes {
		for _, m := range each.VolumeMounts {
			if strings.HasPrefix(path.Clean(volume), path.Clean(m.MountPath)+"/") {
				return true
			}
		}
	}
	return false
}

// hasFileInObjects reports whether a mount that may be one of a file lies in a volume that is made from objects.
func hasFileInObjects(c *testCase, each container) bool {
	for _, outer := range each.VolumeMounts {
		for _, inner := range each.VolumeMounts {
			mayBeFile := inner.SubPath != "" || volumeOf(c, inner).HostPath != nil
			if mayBeFile && isFromObjects(volumeOf(c, outer)) && strings.HasPrefix(inner.MountPath, path.Clean(outer.MountPath)+"/") {
				return true
			}
		}
	}
	return false
}

const tokenDir = "/var/run/secrets/kubernetes.io/serviceaccount"

// place names the innermost volume that has a file, and says whether the file is its root or its subPath.
func place(c *testCase, each container, seen facts, file string) (words []string) {
	deepest := ""
	consider := func(target, kind string) {
		target = resolve(seen, each.Name, target)
		if strings.HasPrefix(file+"/", target+"/") && len(target) > len(deepest) {
			deepest, words = target, []string{kind}
		}
	}
	for _, m := range each.VolumeMounts {
		v := volumeOf(c, m)
		kind := "directory"
		if isFromObjects(v) {
			kind = "objects"
		} else if v.EmptyDir != nil && v.EmptyDir.Medium == corev1.StorageMediumMemory {
			kind = "memory"
		}
		if path.Clean(m.SubPath+m.SubPathExpr) != "." {
			kind += "-subpath"
		}
		consider(m.MountPath, kind)
	}
	consider(tokenDir, "objects")
	for _, target := range []string{"/etc/hosts", "/etc/hostname", "/etc/resolv.conf", messagePath(each.Container)} {
		consider(target, "node-file")
	}
	for target := range images()[each.Image].Config.Volumes {
		consider(target, "image-volume")
	}
	if file == deepest {
		words[0] += "-root"
	}
	return words
}

// resolve follows the symbolic links that a container has reported.
func resolve(seen facts, container, file string) string {
	resolved := "/"
	for name := range strings.SplitSeq(file, "/") {
		parent := resolved
		resolved = path.Join(parent, name)
		if target, isLink := strings.CutPrefix(seen[container+" file "+resolved], "link "); isLink && name != "" {
			if !path.IsAbs(target) {
				target = path.Join(parent, target)
			}
			resolved = resolve(seen, container, target)
		}
	}
	return resolved
}

// compareAll reports each kind of mismatch once. After a run of the whole recording, it also reports the patterns
// that have matched nothing: the manual would then describe a difference that is gone.
func compareAll(t *testing.T, cases []*testCase, kubernetes, shepherd recording) {
	patterns, err := compileAll(Differences)
	check(t, err)
	used, examples, compared := map[int]bool{}, map[string][]string{}, 0
	for _, c := range cases {
		if shepherd[c.Name] == nil {
			continue // its error was reported
		}
		compared += len(kubernetes[c.Name])
		for _, m := range compare(c, kubernetes[c.Name], shepherd[c.Name]) {
			if i := slices.IndexFunc(patterns, func(p *pattern) bool { return p.accepts(m) }); i >= 0 {
				used[i] = true
			} else {
				examples[m.kind()] = append(examples[m.kind()], fmt.Sprintf("%s %s %.400s", c.Name, m.subject, m))
			}
		}
	}
	t.Logf("compared %d facts of %d pods", compared, len(shepherd))
	for _, kind := range slices.Sorted(maps.Keys(examples)) {
		t.Errorf("%d times, as in: %s", len(examples[kind]), examples[kind][0])
	}
	if *first > 0 || *only != "" || *templates != "" || *live || *pods < recordedPods {
		return
	}
	for i, p := range patterns {
		if !used[i] {
			t.Errorf("no case shows the listed difference %q", p.Fact)
		}
	}
}
