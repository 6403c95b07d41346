package vault

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"regexp"
	"strings"
	"sync/atomic"

	"github.com/shepherd-project/shepherd/cluster/backup/internal/bucket"
	"github.com/shepherd-project/shepherd/cluster/backup/internal/restic"
)

// config is the one file of a repository that has no ID. It is written last.
const config = "config"

// maxSmall limits key files and snapshots, which servers read into memory.
const maxSmall = 1 << 20

// Repository is a restic repository in a Store. It is safe for concurrent use.
type Repository struct {
	Store Store
	Path  string
	Key   restic.Key
}

// generated matches the passphrases that a cluster makes up.
var generated = regexp.MustCompile(`^shepherd-[A-Z2-7]{26,}$`)

// Create makes a repository with a random key, which the passphrase opens.
func Create(ctx context.Context, store Store, path, passphrase string) (*Repository, error) {
	r := &Repository{Store: store, Path: path, Key: restic.NewKey()}
	if err := r.addKey(ctx, passphrase); err != nil {
		return nil, err
	}
	return r, put(ctx, store, r.name(config, ""), r.Key.Config())
}

func (r *Repository) addKey(ctx context.Context, passphrase string) error {
	cost := restic.CostPassphrase
	if generated.MatchString(passphrase) {
		cost = restic.CostRandom + 1
	}
	file, err := r.Key.File(passphrase, cost)
	if err != nil {
		return err
	}
	return put(ctx, r.Store, r.name(restic.Keys, restic.ID(file)), file)
}

// Open finds the key of a repository with one of the passphrases. It writes nothing.
func Open(ctx context.Context, store Store, path string, passphrases ...string) (_ *Repository, err error) {
	r := &Repository{Store: store, Path: path}
	if err := r.Exists(ctx); err != nil {
		return nil, err
	}
	if r.Key, err = restic.FindKey(ctx, r, passphrases); err != nil {
		return nil, fmt.Errorf("open %s: %w", r, err)
	}
	return r, nil
}

// Ensure opens or creates the repository at a fixed path.
func Ensure(ctx context.Context, store Store, path, passphrase string) (*Repository, error) {
	r, err := Open(ctx, store, path, passphrase)
	if !errors.Is(err, fs.ErrNotExist) {
		return r, err
	}
	// A creation that was cut off has left its key, and restic would take that one.
	r = &Repository{Store: store, Path: path}
	switch ids, err := r.IDs(ctx, restic.Keys); {
	case err != nil:
		return nil, err
	case len(ids) == 0:
		return Create(ctx, store, path, passphrase)
	}
	if r.Key, err = restic.FindKey(ctx, r, []string{passphrase}); err != nil {
		return nil, fmt.Errorf("open %s: %w", r, err)
	}
	return r, put(ctx, store, r.name(config, ""), r.Key.Config())
}

func (r *Repository) String() string { return r.Store.String() + "/" + r.Path }

// Exists returns nil if the repository is there, and fs.ErrNotExist if it is known not to be.
func (r *Repository) Exists(ctx context.Context) error {
	_, err := r.Store.Size(ctx, r.name(config, ""))
	return err
}

func (r *Repository) name(kind, id string) string {
	if kind == restic.Data {
		return path.Join(r.Path, kind, id[:2], id)
	}
	return path.Join(r.Path, kind, id)
}

// list names the files of a kind by their IDs.
func (r *Repository) list(ctx context.Context, kind string) (files []bucket.Object, err error) {
	objects, err := r.Store.Walk(ctx, path.Join(r.Path, kind))
	for _, o := range objects {
		if o.Name = path.Base(o.Name); restic.IsID(o.Name) {
			files = append(files, o)
		}
	}
	return files, err
}

// IDs implements restic.Files.
func (r *Repository) IDs(ctx context.Context, kind string) (ids []string, err error) {
	files, err := r.list(ctx, kind)
	for _, f := range files {
		ids = append(ids, f.Name)
	}
	return ids, err
}

// Read implements restic.Files.
func (r *Repository) Read(ctx context.Context, kind, id string) ([]byte, error) {
	limit := int64(maxSmall)
	if kind == restic.Data || kind == restic.Index {
		limit = restic.MaxFile
	}
	return get(ctx, r.Store, r.name(kind, id), limit)
}

// Command is a call of restic on a server.
type Command struct {
	Args   []string
	Stdin  io.Reader
	Stdout io.Writer
	// Allow is asked before each write and deletion. Without it the repository is read-only.
	Allow func(context.Context) error
	// Snapshots, unless it is nil, hides all others from restic.
	Snapshots []string
}

// Run runs restic in the repository. restic's locks have no effect: see Backend.
func (r *Repository) Run(ctx context.Context, c Command) error {
	var cause atomic.Pointer[error] // restic shows only the status code
	b := &Backend{Repository: r, Password: rand.Text(), Allow: c.Allow, Trusted: true, Snapshots: c.Snapshots, Failed: func(err error) { cause.Store(&err) }}
	err := restic.Run{Backend: b, Password: b.Password, Args: c.Args, Stdin: c.Stdin, Stdout: c.Stdout}.Do(ctx)
	if last := cause.Load(); err != nil && last != nil {
		return fmt.Errorf("%w; %w", storeError{*last}, err)
	}
	return err
}

// storeError marks a failure that says nothing about the repository.
type storeError struct{ error }

func (e storeError) Unwrap() error { return e.error }

// ErrDamaged is wrapped if restic has read a repository, and found it incomplete or inconsistent.
var ErrDamaged = errors.New("the repository is damaged")

// Check tests that the store has all that a snapshot refers to. It reads no content of files.
func (r *Repository) Check(ctx context.Context, snapshot string) error {
	err := r.Run(ctx, Command{Args: []string{"check"}, Snapshots: []string{snapshot}})
	if _, unreachable := errors.AsType[storeError](err); err == nil || unreachable {
		return err
	}
	if strings.Contains(err.Error(), "repository contains errors") || strings.Contains(err.Error(), "LoadIndex returned errors") {
		return fmt.Errorf("%w: %w", ErrDamaged, err)
	}
	return err
}
