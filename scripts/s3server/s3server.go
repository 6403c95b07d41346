// Package s3server runs SeaweedFS, a real S3 server, on loopback for tests. Clients reach it
// through a TLS front that a test can slow down.
package s3server

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
	"k8s.io/client-go/util/cert"

	"github.com/shepherd-project/shepherd/scripts/daemons"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// The server's only keys, and its bucket.
const AccessKey, SecretKey, Bucket = "test-access", "test-secret-key", "backups"

// Config is the content of SeaweedFS's file of identities.
const Config = `{"identities": [{"name": "test", "credentials": [{"accessKey": "` + AccessKey + `", "secretKey": "` + SecretKey + `"}],
	"actions": ["Admin", "Read", "List", "Write"]}]}`

// Args are the arguments of SeaweedFS apart from its ports and directories.
var Args = []string{
	"-logtostderr", // or it leaves log files in /tmp
	"server", "-filer", "-s3", "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-master.telemetry=false", "-s3.port.iceberg=0",
	"-master.raftHashicorp", "-master.electionTimeout=1s", "-master.volumeSizeLimitMB=64", "-volume.max=100", "-volume.minFreeSpace=0",
	"-s3.config=s3.json", "-filer.localSocket=filer.sock", "-s3.localSocket=s3.sock",
}

// Server is a running S3 server with one empty bucket.
type Server struct {
	Daemon *daemons.Daemon
	// Endpoint is the front's URL. CAFile and CredentialsFile are for its clients.
	Endpoint, CAFile, CredentialsFile string
	// Client does not pass the front.
	Client *minio.Client
	// Pause is how many nanoseconds the front waits before each KiB.
	Pause atomic.Int64

	t       testing.TB
	address string
}

// Start returns when the server accepts objects, which it stores in volumes. It skips the test
// under -short, or if scripts/setup has not fetched SeaweedFS.
func Start(t *testing.T, volumes string) *Server {
	t.Helper()
	return StartTB(t, volumes)
}

// StartTB is Start for a test or a benchmark.
func StartTB(t testing.TB, volumes string) *Server {
	t.Helper()
	testenv.Long(t)
	dir := t.TempDir()
	s := &Server{t: t, CAFile: filepath.Join(dir, "ca.pem"), CredentialsFile: filepath.Join(dir, "keys")}
	s.must(os.WriteFile(filepath.Join(dir, "s3.json"), []byte(Config), 0o600))
	s.must(os.WriteFile(s.CredentialsFile, []byte("aws_access_key_id="+AccessKey+"\naws_secret_access_key="+SecretKey+"\n"), 0o600))
	s.Daemon = &daemons.Daemon{
		Path: testenv.Fetched(t, "weed"), Args: append(append([]string{}, Args...), "-dir="+volumes, "-master.dir="+dir), Log: filepath.Join(dir, "log"),
		Change: func(cmd *exec.Cmd) { cmd.Dir = dir },
	}
	for _, part := range []string{"master", "volume", "filer", "s3"} {
		s.address = s.listenFlag(part + ".port")
		_, grpc, _ := strings.Cut(s.listenFlag(part+".port.grpc"), ":")
		t.Cleanup(func() { // SeaweedFS has no flag for the place of these
			if err := os.Remove(fmt.Sprintf("/tmp/seaweedfs-%s-grpc-%s.sock", part, grpc)); !errors.Is(err, fs.ErrNotExist) {
				s.must(err)
			}
		})
	}
	t.Cleanup(func() {
		s.must(s.Daemon.Kill())
		if t.Failed() {
			t.Logf("SeaweedFS:\n%s", s.Daemon.Tail(30))
		}
	})
	var err error
	s.Client, err = minio.New(s.address, &minio.Options{Creds: credentials.NewStaticV4(AccessKey, SecretKey, ""), Region: "us-east-1", MaxRetries: 1})
	s.must(err)
	s.Resume()
	s.startFront()
	return s
}

// listenFlag adds a flag with a free port, and returns the address.
func (s *Server) listenFlag(name string) string {
	address, err := daemons.FreeAddress()
	s.must(err)
	_, port, _ := strings.Cut(address, ":")
	s.Daemon.Args = append(s.Daemon.Args, "-"+name+"="+port)
	return "127.0.0.1:" + port
}

// Resume starts the server, also after Daemon.Kill, and waits until it accepts objects.
func (s *Server) Resume() {
	s.t.Helper()
	s.must(s.Daemon.Start())
	ctx, cancel := context.WithTimeout(s.t.Context(), 3*time.Minute)
	defer cancel()
	s.must(daemons.Poll(ctx, func() error {
		exists, err := s.Client.BucketExists(ctx, Bucket)
		if err == nil && !exists {
			err = s.Client.MakeBucket(ctx, Bucket, minio.MakeBucketOptions{})
		}
		if err == nil {
			_, err = s.Client.PutObject(ctx, Bucket, "ready", strings.NewReader("yes"), 3, minio.PutObjectOptions{})
		}
		return err
	}))
}

func (s *Server) startFront() {
	chain, key, err := cert.GenerateSelfSignedCertKey("127.0.0.1", nil, nil)
	s.must(err)
	s.must(os.WriteFile(s.CAFile, chain, 0o600))
	pair, err := tls.X509KeyPair(chain, key)
	s.must(err)
	front, err := tls.Listen("tcp", "127.0.0.1:0", &tls.Config{Certificates: []tls.Certificate{pair}})
	s.must(err)
	s.Endpoint = "https://" + front.Addr().String()
	var running sync.WaitGroup
	s.t.Cleanup(func() { s.must(front.Close()); running.Wait() })
	running.Go(func() {
		for {
			client, err := front.Accept()
			if err != nil {
				return
			}
			running.Go(func() { s.forward(client) })
		}
	})
}

// forward ends when either side does. The client sees every failure as a closed connection.
func (s *Server) forward(client net.Conn) {
	defer client.Close()
	server, err := net.Dial("tcp", s.address)
	if err != nil {
		return
	}
	defer server.Close()
	ended := make(chan struct{}, 2)
	pass := func(to, from net.Conn) {
		for err := error(nil); err == nil; _, err = io.CopyN(to, from, 1<<10) {
			time.Sleep(time.Duration(s.Pause.Load()))
		}
		ended <- struct{}{}
	}
	go pass(server, client)
	go pass(client, server)
	select {
	case <-ended:
	case <-s.t.Context().Done():
	}
}

// Put writes an object.
func (s *Server) Put(key, content string) {
	s.t.Helper()
	_, err := s.Client.PutObject(s.t.Context(), Bucket, key, strings.NewReader(content), int64(len(content)), minio.PutObjectOptions{})
	s.must(err)
}

// Get reads an object.
func (s *Server) Get(key string) string {
	s.t.Helper()
	o, err := s.Client.GetObject(s.t.Context(), Bucket, key, minio.GetObjectOptions{})
	s.must(err)
	defer o.Close()
	content, err := io.ReadAll(o)
	s.must(err)
	return string(content)
}

// Keys lists all objects below a prefix, in order.
func (s *Server) Keys(prefix string) (keys []string) {
	s.t.Helper()
	for o := range s.Client.ListObjectsIter(s.t.Context(), Bucket, minio.ListObjectsOptions{Prefix: prefix, Recursive: true}) {
		s.must(o.Err)
		keys = append(keys, o.Key)
	}
	return keys
}

func (s *Server) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}
