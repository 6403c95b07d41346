package imagepull

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"
	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/agent/host/loop"
	"github.com/shepherd-project/shepherd/agent/image"
)

// slowImages is a store whose pulls are made by a function.
type slowImages func(ctx context.Context, r image.Request) error

func (f slowImages) Ensure(ctx context.Context, r image.Request) (*image.Image, error) {
	if err := f(ctx, r); err != nil {
		return nil, err
	}
	return &image.Image{Ref: r.Ref}, nil
}

func (slowImages) ImportDir(context.Context) ([]*image.Image, error) { return nil, nil }

func (slowImages) Sweep(context.Context) error { return nil }

func (slowImages) Prune(func() ([]string, error)) (int, error) { return 0, nil }

// pullTest runs fn with a puller for three pulls at a time, in a bubble of time.
func pullTest(t *testing.T, images slowImages, fn func(ctx context.Context, p *Puller)) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		p := New(Config{Store: images, Objects: pullObjects{"pull": {corev1.DockerConfigKey: []byte(`{"r.example.com":{}}`)}}, Parallel: 3, Logger: hclog.NewNullLogger()})
		fn(ctx, p)
		cancel()
		p.wg.Wait()
	})
}

func begin(ctx context.Context, p *Puller, namespace, ref string) *Pull {
	return p.Start(ctx, Request{Namespace: namespace, Ref: ref, Policy: image.PullAlways}, func() {})
}

func hang(ctx context.Context) error {
	<-ctx.Done()
	return ctx.Err()
}

func TestDeletedPodsHoldUpNoPull(t *testing.T) {
	pullTest(t, func(ctx context.Context, r image.Request) error {
		if r.Ref == "quick" {
			return nil
		}
		return hang(ctx)
	}, func(ctx context.Context, p *Puller) {
		slow := []*Pull{begin(ctx, p, "a", "slow"), begin(ctx, p, "a", "slow"), begin(ctx, p, "a", "slow-2"), begin(ctx, p, "a", "slow-3")}
		next := begin(ctx, p, "a", "quick")
		slow[0].Cancel()
		synctest.Wait()
		if p.queue.total != 3 {
			t.Fatalf("%d pulls run, want 3: another pod still wants the first", p.queue.total)
		}
		began := time.Now()
		slow[1].Cancel()
		<-next.Done
		if next.Err != nil || time.Since(began) != 0 {
			t.Errorf("the next pull ended with %v after %v", next.Err, time.Since(began))
		}
	})
}

func TestNamespacesPullInTurn(t *testing.T) {
	pullTest(t, func(ctx context.Context, r image.Request) error {
		if r.Namespace == "hostile" {
			return hang(ctx)
		}
		loop.Sleep(ctx, time.Second)
		return nil
	}, func(ctx context.Context, p *Puller) {
		for i := range 100 {
			begin(ctx, p, "hostile", fmt.Sprint("endless-", i))
		}
		synctest.Wait()
		for i := range 100 {
			begin(ctx, p, "busy", fmt.Sprint("image-", i))
		}
		synctest.Wait()
		began := time.Now()
		calm := begin(ctx, p, "calm", "image")
		<-calm.Done
		if waited := time.Since(began); waited > slotTimeout+2*time.Second {
			t.Errorf("a pull waited %v for those of others", waited)
		}
	})
}

// An unavailable registry sees few attempts, however many pods want its image. Once it is back,
// they have the image within seconds.
func TestPullsAfterARegistrysReturn(t *testing.T) {
	var tries atomic.Int32
	var back atomic.Bool
	pullTest(t, func(context.Context, image.Request) error {
		tries.Add(1)
		if back.Load() {
			return nil
		}
		return errors.New("connection refused")
	}, func(ctx context.Context, p *Puller) {
		arrived := make(chan time.Time, 100)
		for range cap(arrived) {
			p.wg.Go(func() {
				for {
					t := begin(ctx, p, "a", "image")
					<-t.Done
					if t.Err == nil {
						arrived <- time.Now()
						return
					}
					if !loop.Sleep(ctx, time.Until(t.RetryAt)) {
						return
					}
				}
			})
		}
		time.Sleep(10 * time.Minute) // of the bubble
		if n := tries.Load(); n > 130 {
			t.Errorf("%d attempts in 10 minutes", n)
		}
		back.Store(true)
		began := time.Now()
		for range cap(arrived) {
			if waited := (<-arrived).Sub(began); waited > 10*time.Second {
				t.Fatalf("an image came %v after its registry", waited)
			}
		}
	})
}

func TestPullsHaveThePodsCredentials(t *testing.T) {
	pod := &corev1.Pod{Spec: corev1.PodSpec{ImagePullSecrets: []corev1.LocalObjectReference{{Name: "pull"}, {Name: "missing"}}}}
	pullTest(t, func(_ context.Context, r image.Request) error {
		if r.Namespace != "a" || !strings.Contains(r.Keys.String(), "for 1 ") {
			return fmt.Errorf("namespace %q, %v", r.Namespace, r.Keys)
		}
		return nil
	}, func(ctx context.Context, p *Puller) {
		got := p.Start(ctx, Request{Namespace: "a", Ref: "image", Policy: image.PullIfNotPresent, Secrets: SecretNames(pod)}, func() {})
		<-got.Done
		if got.Err != nil || got.CredentialsErr == nil || !strings.Contains(got.CredentialsErr.Error(), "secret a/missing") {
			t.Errorf("%v; about credentials: %v", got.Err, got.CredentialsErr)
		}
	})
}

func TestPullProgressIsSpaced(t *testing.T) {
	pullTest(t, func(ctx context.Context, r image.Request) error {
		for second := range int64(400) {
			r.Progress(second, 400)
			loop.Sleep(ctx, time.Second)
		}
		return nil
	}, func(ctx context.Context, p *Puller) {
		var got []int64
		begin(ctx, p, "a", "image") // the second pod shares this pull
		<-p.Start(ctx, Request{Namespace: "a", Ref: "image", Policy: image.PullAlways, Progress: func(n, _ int64) { got = append(got, n) }}, func() {}).Done
		if !slices.Equal(got, []int64{3, 9, 21, 45, 93, 189, 309}) {
			t.Errorf("progress after %v seconds", got)
		}
	})
}

func TestLastingFailuresSpareTheRegistry(t *testing.T) {
	for _, failure := range []error{image.ErrRefused, image.ErrArchive, image.ErrDigest} {
		pulls, imported := 0, false
		pullTest(t, func(_ context.Context, r image.Request) error {
			switch {
			case imported:
				return nil
			case r.Policy == image.PullNever:
				return image.ErrNotPresent
			}
			pulls++
			return failure
		}, func(ctx context.Context, p *Puller) {
			try := func() error {
				pull := p.Start(ctx, Request{Namespace: "a", Ref: "web", Policy: image.PullIfNotPresent, Secrets: []string{"pull"}}, func() {})
				<-pull.Done
				return pull.Err
			}
			for began := time.Now(); time.Since(began) < 140*time.Second; {
				if err := try(); !errors.Is(err, failure) {
					t.Fatalf("%v, want %v", err, failure)
				}
			}
			if pulls < 3 || pulls > 5 {
				t.Errorf("%v: %d pulls in 150 s", failure, pulls)
			}
			before := pulls
			p.cfg.Objects.(pullObjects)["pull"][corev1.DockerConfigKey] = []byte(`{"r.example.com":{"username":"u","password":"new"}}`)
			if err := try(); pulls != before+1 {
				t.Errorf("a new password was not tried at once: %v", err)
			}
			if imported = true; try() != nil {
				t.Error("an imported image was not used")
			}
		})
	}
}
