package backupcmd

import (
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/resource/importlist"
	"github.com/shepherd-project/shepherd/api/volume/volumebackup"
	"github.com/shepherd-project/shepherd/api/wire/imported"
	"github.com/shepherd-project/shepherd/fsm"
)

// gaps is the data that a restore of a backup does not bring back, or that was not verified.
type gaps struct {
	claims, hostPaths, images []string
	unverified                []string // claims
}

// gapsIn takes a backup's state and its claims.
func gapsIn(view *fsm.View, status volumebackup.Status) (g gaps, err error) {
	for _, c := range status.Claims {
		if !status.Enabled || c.OptedOut || c.Unsupported {
			g.claims = append(g.claims, c.Namespace+"/"+c.Name)
		}
	}
	decoder := resource.NewDecoder(1 << 20)
	pods, err := resource.List[*corev1.Pod](decoder, view, "pods", "")
	if err != nil {
		return g, err
	}
	for _, pod := range pods {
		owner := metav1.GetControllerOf(pod)
		servesItsNode := owner != nil && owner.Kind == "DaemonSet"
		if path := resource.OwnTies(pod).HostPath; path != "" && !servesItsNode {
			g.hostPaths = append(g.hostPaths, path)
		}
	}
	if status.Enabled {
		return g, nil
	}
	all, err := importlist.Read(view)
	for _, i := range all {
		name := i.Stored()
		if i.Namespace != "" {
			name = imported.Prefix(i.Namespace) + "*"
		}
		g.images = append(g.images, name)
	}
	return g, err
}

// addLater adds the running cluster's claims that are newer than the backup, unless they have backups of their own.
func (g *gaps) addLater(saved, running volumebackup.Status) {
	for _, c := range running.Claims {
		isNew := !slices.ContainsFunc(saved.Claims, func(old volumebackup.Claim) bool { return old.UID == c.UID })
		if isNew && c.Newest.IsZero() {
			g.claims = append(g.claims, c.Namespace+"/"+c.Name)
		}
	}
}

// missing describes what a restore lacks, or is empty.
func (g gaps) missing() string {
	var parts []string
	for _, part := range []string{
		listOf("the data of claim", g.claims), listOf("the data in hostPath", g.hostPaths), listOf("the imported image", g.images),
	} {
		if part != "" {
			parts = append(parts, part)
		}
	}
	return strings.Join(parts, "; ")
}

// verdict is the last line of a verification that has found no fault.
func (g gaps) verdict() string {
	line := "The backup can be restored"
	if missing := g.missing(); missing != "" {
		line += ", except for " + missing
	}
	if len(g.unverified) > 0 {
		line += "; not verified: " + listOf("the data of claim", g.unverified)
	}
	return line + "."
}

func listOf(noun string, names []string) string {
	if len(names) == 0 {
		return ""
	}
	return noun + " " + strings.Join(slices.Compact(slices.Sorted(slices.Values(names))), ", ")
}
