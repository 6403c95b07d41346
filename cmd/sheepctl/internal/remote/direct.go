package remote

import (
	"bytes"
	"context"
	"encoding/gob"
	"errors"
	"fmt"
	"io"
	"strings"
)

// DoIn is Do for an executor in this process, such as that of a simulated machine.
func (op Op[In, Out]) DoIn(ctx context.Context, s Server, in In, input io.Reader, read func(io.Reader) error) (out Out, err error) {
	handle := s[op.name]
	if handle == nil {
		return out, &Failure{Message: fmt.Sprintf("its executor has no operation %q", op.name)}
	}
	var arguments bytes.Buffer
	if err := errors.Join(context.Cause(ctx), gob.NewEncoder(&arguments).Encode(in)); err != nil {
		return out, err
	}
	if input == nil {
		input = strings.NewReader("")
	}
	output, sink := io.Pipe()
	var result any
	var failure error
	go func() {
		result, failure = handle(gob.NewDecoder(&arguments), func() *Call { return &Call{ctx, input, sink} })
		_ = sink.Close() // it cannot fail
	}()
	readErr := read(output)
	_, _ = io.Copy(io.Discard, output) // it ends with the operation
	if failure != nil {
		return out, &Failure{Message: failure.Error()}
	}
	return result.(Out), readErr
}
