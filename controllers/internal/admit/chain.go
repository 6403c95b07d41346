package admit

import (
	"context"

	"github.com/shepherd-project/shepherd/api/admission/builtin"
)

// Chain is the admission chain as controllers use it.
type Chain struct {
	Steps *builtin.Steps
	// Reviewer is nil if there can be no webhooks and policies.
	Reviewer Reviewer
}

// Reviewer runs all steps, with webhooks and policies. Its errors are API statuses.
type Reviewer interface {
	Mutate(context.Context, *builtin.Request) error
	Validate(context.Context, *builtin.Request) error
	// Extensions returns nil if there are none. The result changes only when they do.
	Extensions() Extensions
}

// Extensions are the webhooks and policies of one state.
type Extensions interface {
	// Cover reports whether their rules name the request's operation and resource.
	Cover(*builtin.Request) bool
}

func (c Chain) extensions() Extensions {
	if c.Reviewer == nil {
		return nil
	}
	return c.Reviewer.Extensions()
}
