// Package remote runs operations on a machine, as root, through one SSH session.
//
// The operations (ops.go) are done by the executor, which is sheepctl itself on that machine. The machine's shell only
// starts it, and receives it first if the machine has none (login.go). The session then carries one yamux stream for
// each call, with these gob values:
//
//	client                          executor
//	                          <-    one byte; a call that has not got it can safely be repeated
//	the name, the arguments   ->
//	frames of input           ->
//	                          <-    frames of output; the last one has the failure, if there is one
//	                          <-    the result, after a success
package remote

import (
	"encoding/gob"
	"io"
	"sync"
	"time"

	"github.com/hashicorp/yamux"
)

// Flag makes sheepctl the executor. Raise its number with any change of the protocol or of an operation after a
// release. An installed sheepctl with another number refuses the flag, and a matching one is uploaded.
const Flag = "--executor-v2-over-ssh"

// Op is an operation with the types of its arguments and its result.
type Op[In, Out any] struct{ name string }

// None stands for no arguments or no result.
type None struct{}

// Failure is the error of an operation that has reached the executor.
type Failure struct {
	Message string
	Code    int // the exit code, if a program has failed
}

func (f *Failure) Error() string { return f.Message }

// frame is a part of a call's input or output. Data without a last frame is incomplete.
type frame struct {
	Data    []byte
	Last    bool
	Failure *Failure
}

// frameWriter sends each write as a frame.
type frameWriter struct{ to *gob.Encoder }

func (w frameWriter) Write(data []byte) (int, error) {
	if err := w.to.Encode(frame{Data: data}); err != nil {
		return 0, err
	}
	return len(data), nil
}

// frameReader returns io.EOF only after the last frame. It is safe for concurrent use.
type frameReader struct {
	mu      sync.Mutex
	from    *gob.Decoder
	current frame
	err     error
}

func (r *frameReader) Read(data []byte) (int, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for len(r.current.Data) == 0 {
		if r.err != nil {
			return 0, r.err
		}
		if r.current.Last {
			return 0, io.EOF
		}
		r.current = frame{}
		if r.err = r.from.Decode(&r.current); r.err == io.EOF {
			r.err = io.ErrUnexpectedEOF
		}
	}
	n := copy(data, r.current.Data)
	r.current.Data = r.current.Data[n:]
	return n, nil
}

// muxConfig leaves it to ssh to notice a dead connection.
func muxConfig() *yamux.Config {
	config := yamux.DefaultConfig()
	config.EnableKeepAlive = false
	config.ConnectionWriteTimeout = time.Hour
	config.StreamOpenTimeout = 0
	config.MaxStreamWindowSize = 2 << 20 // that of an SSH session
	config.LogOutput = io.Discard
	return config
}
