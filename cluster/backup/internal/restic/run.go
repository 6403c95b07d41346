package restic

import (
	"context"
	"crypto/rand"
	"crypto/subtle"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"time"
)

// ErrMissing is returned if restic is not installed.
var ErrMissing = errors.New("restic is not installed")

// Run is one call of restic.
type Run struct {
	// Backend serves the repository in the REST protocol, at the path /.
	Backend  http.Handler
	Password string
	Args     []string
	Stdin    io.Reader
	Stdout   io.Writer
}

// Do runs restic with the lowest priority. The backend is served on the loopback address
// meanwhile, behind a random password.
func (r Run) Do(ctx context.Context) error {
	if r.Stdin != nil || r.Stdout != nil { // a stream has no directories to cache, and cannot be repeated
		return r.run(ctx, "--no-cache")
	}
	return r.cached(ctx, cacheLimit())
}

func (r Run) run(ctx context.Context, cacheFlag string) (err error) {
	program, err := exec.LookPath("restic")
	if err != nil {
		return ErrMissing
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	secret := rand.Text()
	server := &http.Server{ReadHeaderTimeout: time.Minute, Handler: http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		_, given, _ := req.BasicAuth()
		if subtle.ConstantTimeCompare([]byte(given), []byte(secret)) != 1 {
			w.Header().Set("Connection", "close")
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		r.Backend.ServeHTTP(w, req)
	})}
	served := make(chan error, 1)
	go func() { served <- server.Serve(listener) }()
	defer func() { err = errors.Join(err, server.Close()); <-served }()

	var stderr tail
	cmd := exec.CommandContext(ctx, program, append([]string{cacheFlag}, r.Args...)...)
	cmd.Env = []string{
		fmt.Sprintf("RESTIC_REPOSITORY=rest:http://shepherd:%s@%s/", secret, listener.Addr()), "RESTIC_PASSWORD=" + r.Password,
		"TMPDIR=" + os.TempDir(), "GOMAXPROCS=2", "GOGC=50",
	}
	cmd.Stdin, cmd.Stdout, cmd.Stderr, cmd.WaitDelay = r.Stdin, r.Stdout, &stderr, time.Second
	if err := runLimited(cmd); err != nil {
		said := strings.Join(strings.Fields(strings.ReplaceAll(string(stderr), secret, "")), " ")
		return fmt.Errorf("restic %s: %w: %s", r.Args[0], errors.Join(err, ctx.Err()), said)
	}
	return nil
}

// tail keeps the end of what is written to it.
type tail []byte

func (t *tail) Write(p []byte) (int, error) {
	*t = append(*t, p...)
	*t = (*t)[max(0, len(*t)-400):]
	return len(p), nil
}
