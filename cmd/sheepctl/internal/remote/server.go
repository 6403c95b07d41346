package remote

import (
	"context"
	"encoding/gob"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/hashicorp/yamux"
)

// Call is one operation in the executor. Its context ends when the client has gone.
type Call struct {
	context.Context
	Input  io.Reader
	Output io.Writer
}

// Server has the operations of an executor, by name.
type Server map[string]handler

// handler decodes its arguments, and then gets its Call from begin.
type handler func(arguments *gob.Decoder, begin func() *Call) (result any, err error)

// Handle adds an operation to the server.
func Handle[In, Out any](s Server, op Op[In, Out], do func(*Call, In) (Out, error)) {
	s[op.name] = func(arguments *gob.Decoder, begin func() *Call) (any, error) {
		var in In
		if err := arguments.Decode(&in); err != nil {
			return nil, err
		}
		return do(begin(), in)
	}
}

// Serve returns when the client has gone and all calls have ended.
func (s Server) Serve(in io.Reader, out io.WriteCloser) error {
	if _, err := fmt.Fprintln(out, marker, stepReady); err != nil {
		return err
	}
	mux, err := yamux.Server(struct {
		io.Reader
		io.WriteCloser
	}{in, out}, muxConfig())
	if err != nil {
		return err
	}
	var calls sync.WaitGroup
	defer calls.Wait()
	for {
		stream, err := mux.AcceptStream()
		if err != nil {
			return nil // only the end of the session makes it fail
		}
		calls.Go(func() {
			defer stream.Close()
			_ = s.respond(stream) // it fails if the client has gone
		})
	}
}

func (s Server) respond(stream *yamux.Stream) error {
	if _, err := stream.Write([]byte{0}); err != nil {
		return err
	}
	from, to := gob.NewDecoder(stream), gob.NewEncoder(stream)
	var name string
	if err := from.Decode(&name); err != nil {
		return err
	}
	handle := s[name]
	if handle == nil {
		message := fmt.Sprintf("its sheepctl has no operation %q: use the sheepctl of its release", name)
		return to.Encode(frame{Last: true, Failure: &Failure{Message: message}})
	}
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	input, feed := io.Pipe()
	defer input.Close()
	result, err := handle(from, func() *Call {
		go func() {
			_, err := io.Copy(feed, &frameReader{from: from})
			feed.CloseWithError(err)
			_, _ = io.Copy(io.Discard, stream) // until the client goes
			cancel()
			_ = stream.SetWriteDeadline(time.Now()) // it cannot fail
		}()
		return &Call{Context: ctx, Input: input, Output: frameWriter{to}}
	})
	if err != nil {
		failure := &Failure{Message: err.Error()}
		if exit, ok := errors.AsType[*Failure](err); ok {
			failure.Code = exit.Code
		}
		return to.Encode(frame{Last: true, Failure: failure})
	}
	if err := to.Encode(frame{Last: true}); err != nil {
		return err
	}
	return to.Encode(result)
}
