package deploy

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/shepherd-project/shepherd/api/input"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/internal/setting"
)

// updateNode does what an agent may do only when it joins: it sets labels and taints, and raises the
// number of pods.
func (u *up) updateNode(ctx context.Context, name string, from, to layout.Settings) error {
	for key, verb := range map[string]string{"node-labels": "label", "node-taints": "taint"} {
		old, errOld := input.List(from.Get(key))
		next, errNext := input.List(to.Get(key))
		if err := errors.Join(errOld, errNext); err != nil {
			return err
		}
		for _, edit := range nodeEdits(old, next) {
			const script = `out=$("$@" 2>&1) || case $out in *"taint "*"not found"*) ;; *) echo "$out" >&2; exit 1;; esac`
			if err := u.first().sheepctl(ctx, script, verb, "node", name, "--overwrite", edit); err != nil {
				return err
			}
		}
	}
	if !differs(from, to, "max-pods") {
		return nil
	}
	return u.first().sheepctl(ctx, `"$@"`, "annotate", "node", name, "--overwrite", wire.AnnotationAcceptedCapacity+"=pods="+setting.Value(to, "max-pods"))
}

// nodeEdits are the arguments of kubectl that turn one list of KEY[=VALUE][:EFFECT] into the other.
func nodeEdits(old, next []string) (edits []string) {
	identity := func(item string) string {
		pair, effect, _ := strings.Cut(item, ":")
		key, _, _ := strings.Cut(pair, "=")
		return strings.TrimSuffix(input.Trim(key)+":"+effect, ":")
	}
	for _, item := range next {
		if !slices.Contains(old, item) {
			edits = append(edits, strings.Join(strings.Fields(item), ""))
		}
	}
	for _, item := range old {
		if !slices.ContainsFunc(next, func(other string) bool { return identity(other) == identity(item) }) {
			edits = append(edits, identity(item)+"-")
		}
	}
	return edits
}
