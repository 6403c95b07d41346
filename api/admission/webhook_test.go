package admission

import (
	"context"
	"errors"
	"testing"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	webhookerrors "k8s.io/apiserver/pkg/admission/plugin/webhook/errors"

	"github.com/shepherd-project/shepherd/api/wire"
)

func TestWebhookCauseFollowsTheStatus(t *testing.T) {
	for err, want := range map[error]wire.Cause{
		nil: "",
		webhookerrors.ToStatusErr("h", &metav1.Status{Message: "failed calling webhook"}): wire.CauseWebhookDenial,
		apierrors.NewInternalError(errors.New("no route")):                                wire.CauseWebhookFailure,
		apierrors.NewTooManyRequests("no slot", 1):                                        wire.CauseWebhookFailure,
		context.DeadlineExceeded:                                                          wire.CauseWebhookFailure,
	} {
		if got := wire.CauseOf(withWebhookCause(err)); got != want {
			t.Errorf("%v: got %q, want %q", err, got, want)
		}
	}
}
