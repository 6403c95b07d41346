package reboot

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"maps"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/machine"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/objects"
)

const (
	// progressName is a Secret, because the checksum of a command could reveal a password in it.
	progressName = "shepherd-reboot"
	progressKey  = "progress"
	// progressLifetime keeps a forgotten run from making next month's skip machines.
	progressLifetime = 24 * time.Hour
)

// rebootProgress says how far the reboot of one machine has come. It is stored until the command ends.
type rebootProgress struct {
	// At is zero until the reboot has begun.
	At      time.Time `json:"at"`
	Command string    `json:"command"` // a checksum
	// Unready is the result of unreadyByOwner before the drain.
	Unready map[string]int `json:"unready,omitempty"`
	// Replicas says that the node could hold replicated volumes before.
	Replicas bool `json:"replicas,omitempty"`
	// Cordoned says that the command has cordoned the node, or is about to.
	Cordoned bool `json:"cordoned,omitempty"`
	// BootID is that before the reboot. It is set once the command has succeeded.
	BootID string `json:"bootID,omitempty"`
	Done   bool   `json:"done,omitempty"`
}

// resumed returns what counts of a stored progress, which may be nil, for a run with this command.
func (p *rebootProgress) resumed(command string, now time.Time) *rebootProgress {
	sum := fmt.Sprintf("%.8x", sha256.Sum256([]byte(command)))
	switch {
	case p == nil || now.Sub(p.At).Abs() > progressLifetime || p.Command != sum && p.Done:
		return &rebootProgress{Command: sum}
	case p.Command != sum: // it may be drained already
		return &rebootProgress{Command: sum, At: p.At, Unready: p.Unready, Cordoned: p.Cordoned, Replicas: p.Replicas}
	}
	return p
}

// progressIDOf is the same on every laptop.
func progressIDOf(s *machine.Service) string { return string(s.Role) + "/" + s.Name() }

func (t *rebootTarget) progressID() string { return progressIDOf(cmp.Or(t.server, t.agent)) }

func (b *reboot) readProgress(ctx context.Context) error {
	b.progress = map[string]*rebootProgress{}
	var secret corev1.Secret
	if err := b.First().Get(ctx, objects.SecretsPath+"/"+progressName, &secret); err != nil {
		return machine.UnlessAbsent(err)
	}
	if err := json.Unmarshal(secret.Data[progressKey], &b.progress); err != nil {
		b.Say("warning: the Secret kube-system/%s is damaged, so no interrupted run is continued: %v", progressName, err)
	}
	maps.DeleteFunc(b.progress, func(_ string, p *rebootProgress) bool { return p == nil || time.Since(p.At) > progressLifetime })
	return nil
}

func (b *reboot) saveProgress(ctx context.Context, t *rebootTarget) error {
	t.At, b.progress[t.progressID()] = time.Now(), t.rebootProgress
	return b.writeProgress(ctx)
}

func (b *reboot) writeProgress(ctx context.Context) error {
	text, err := json.Marshal(b.progress)
	if err != nil {
		return err
	}
	secret := &corev1.Secret{
		TypeMeta:   metav1.TypeMeta{APIVersion: "v1", Kind: "Secret"},
		ObjectMeta: metav1.ObjectMeta{Namespace: metav1.NamespaceSystem, Name: progressName},
		Data:       map[string][]byte{progressKey: text},
	}
	if len(b.progress) == 0 {
		return b.First().Remove(ctx, objects.SecretsPath+"/"+progressName)
	}
	return b.First().Overwrite(ctx, objects.SecretsPath, secret)
}
