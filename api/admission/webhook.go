package admission

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"time"

	registration "k8s.io/api/admissionregistration/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	kube "k8s.io/apiserver/pkg/admission"
	"k8s.io/apiserver/pkg/admission/plugin/webhook"
	"k8s.io/apiserver/pkg/admission/plugin/webhook/generic"
	"k8s.io/apiserver/pkg/admission/plugin/webhook/mutating"
	"k8s.io/apiserver/pkg/admission/plugin/webhook/validating"
	webhookutil "k8s.io/apiserver/pkg/util/webhook"
	"k8s.io/client-go/rest"

	"github.com/shepherd-project/shepherd/api/wire"
)

const (
	// maxReplyBytes leaves room for a patch, in base64, that replaces the largest object.
	maxReplyBytes = 5 << 20
	// commitReserve is the end of a request's time that webhooks cannot use, so that their
	// failurePolicy decides, and the error names them.
	commitReserve = 2 * time.Second
)

// webhooks are those of one phase, and Kubernetes' plugin that calls them.
type webhooks struct {
	mutating       bool
	configurations []runtime.Object
	hooks          []webhook.WebhookAccessor
	rules          []registration.RuleWithOperations

	once   sync.Once
	plugin *generic.Webhook
	err    error

	variants sync.Map // of failingOpen, by scope
}

func (w *webhooks) add(configuration runtime.Object, hooks []webhook.WebhookAccessor) {
	w.configurations, w.hooks = append(w.configurations, configuration), append(w.hooks, hooks...)
	for _, h := range hooks {
		w.rules = append(w.rules, h.GetRules()...)
	}
}

func (w *webhooks) ready(cfg *Config) error {
	w.once.Do(func() { w.err = w.start(cfg) })
	return w.err
}

func (w *webhooks) start(cfg *Config) error {
	if w.mutating {
		p, err := mutating.NewMutatingWebhook(nil)
		if err != nil {
			return err
		}
		w.plugin = p.Webhook
	} else {
		p, err := validating.NewValidatingAdmissionWebhook(nil)
		if err != nil {
			return err
		}
		w.plugin = p.Webhook
	}
	client := func() (*rest.Config, error) {
		return &rest.Config{
			Dial: cfg.Dial, UserAgent: "kube-apiserver-admission", Proxy: func(*http.Request) (*url.URL, error) { return nil, nil },
			WrapTransport: func(next http.RoundTripper) http.RoundTripper { return boundedTransport{cfg.Metrics.Wrap(next)} },
		}, nil
	}
	w.plugin.SetAuthenticationInfoResolverWrapper(func(webhookutil.AuthenticationInfoResolver) webhookutil.AuthenticationInfoResolver {
		return &webhookutil.AuthenticationInfoResolverDelegator{
			ClientConfigForFunc:        func(string) (*rest.Config, error) { return client() },
			ClientConfigForServiceFunc: func(string, string, int) (*rest.Config, error) { return client() },
		}
	})
	w.plugin.SetServiceResolver(cfg.Services)
	w.plugin.SetExternalKubeClientSet(noClient{})
	w.plugin.SetExternalKubeInformerFactory(factory{namespaces: namespaces{cfg: cfg}, configurations: w.configurations})
	w.plugin.SetUnconditionalAuthorizer(cfg.Authorizer)
	return w.plugin.ValidateInitialization()
}

// withWebhookCause tells the verdict of a webhook from a call that has failed or was not made.
func withWebhookCause(err error) error {
	status, ok := errors.AsType[*apierrors.StatusError](err)
	if ok && status.ErrStatus.Code < http.StatusInternalServerError && !apierrors.IsTooManyRequests(err) {
		return wire.WithCause(err, wire.CauseWebhookDenial)
	}
	return wire.WithCause(err, wire.CauseWebhookFailure)
}

// callWebhooks calls those that match. Only then does the request take a slot and give up its own.
func (k *call) callWebhooks(ctx context.Context) error {
	w := k.webhooks
	if w == nil {
		return nil
	}
	if err := w.ready(&k.chain.cfg); err != nil {
		return err
	}
	names, err := k.matchingWebhooks(ctx)
	if err != nil || names == "" {
		return err
	}
	scope, err := k.failOpenScope()
	if err != nil {
		return err
	}
	set := "webhook " + names
	if scope != "" {
		w, set = w.failingOpen(scope), set+" (recovery)" // clients may have taken all slots of the usual set
		if err := w.ready(&k.chain.cfg); err != nil {
			return err
		}
	}
	leave, err := k.chain.slots.forCalls(ctx, &k.request, set)
	if err != nil {
		return err
	}
	defer leave()
	deadline, limited := ctx.Deadline()
	deadline = deadline.Add(-commitReserve)
	if soon := time.Now().Add(recoveryTimeout); scope == allWebhooks && (!limited || soon.Before(deadline)) {
		deadline, limited = soon, true
	}
	if limited {
		ctx = context.WithValue(ctx, callDeadline{}, deadline)
	}
	if err = w.plugin.Dispatch(ctx, k, k.objects.interfaces()); err == nil {
		err = ctx.Err() // a canceled call is not a failure that failurePolicy may ignore
	}
	if err != nil && !strings.Contains(err.Error(), `webhook "`) { // such as a patch that does not apply
		return naming("webhook "+names, err)
	}
	if err != nil && scope != "" && scope != allWebhooks {
		return withDeadlockRemedy(err, scope)
	}
	return err
}

// naming says in an error where it comes from.
func naming(source string, err error) error {
	status := asStatus(err).(*apierrors.StatusError)
	status.ErrStatus.Message = "admission " + source + ": " + status.ErrStatus.Message
	return status
}

// matchingWebhooks returns the quoted names of those that match the object as it is now.
func (k *call) matchingWebhooks(ctx context.Context) (string, error) {
	var names []string
	for _, h := range k.webhooks.hooks {
		check := conditionCheck{ctx: ctx, call: k, hook: h}
		invocation, err := check.run()
		if check.refused != nil {
			return "", check.refused
		}
		if err != nil && (len(names) == 0 || !k.webhooks.mutating) { // else an earlier one may yet add what it misses
			return "", naming("webhook "+strconv.Quote(h.GetName()), err)
		}
		if invocation != nil || err != nil {
			names = append(names, strconv.Quote(h.GetName()))
		}
	}
	return strings.Join(names, ", "), nil
}

// conditionCheck matches one webhook, and holds a slot while its matchConditions are evaluated.
type conditionCheck struct {
	ctx     context.Context
	call    *call
	hook    webhook.WebhookAccessor
	leave   func()
	refused error
}

func (c *conditionCheck) run() (*generic.WebhookInvocation, *apierrors.StatusError) {
	defer func() {
		if c.leave != nil {
			c.leave()
		}
	}()
	return c.call.webhooks.plugin.ShouldCallHook(c.ctx, c.hook, c.call, c.call.objects.interfaces(), c)
}

// VersionedAttribute is called once, when everything but the conditions has matched.
func (c *conditionCheck) VersionedAttribute(gvk schema.GroupVersionKind) (*kube.VersionedAttributes, error) {
	k := c.call
	if c.leave, c.refused = k.chain.slots.forCEL(c.ctx, &k.request, fmt.Sprintf("webhook %q (matchConditions)", c.hook.GetName())); c.refused != nil {
		return nil, c.refused
	}
	return kube.NewVersionedAttributes(k, gvk, k.objects.interfaces())
}

// callDeadline is the context key of the time at which all calls of a request fail.
type callDeadline struct{}

// boundedTransport limits the time and the size of a reply.
type boundedTransport struct{ next http.RoundTripper }

func (t boundedTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	if deadline, ok := req.Context().Value(callDeadline{}).(time.Time); ok {
		ctx, cancel := context.WithDeadline(req.Context(), deadline)
		defer cancel()
		req = req.WithContext(ctx)
	}
	resp, err := t.next.RoundTrip(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	if resp.StatusCode/100 == 3 {
		return nil, errors.New("the webhook replied with a redirect, which is not followed")
	}
	var body strings.Builder
	if n, err := io.Copy(&body, io.LimitReader(resp.Body, maxReplyBytes+1)); err != nil {
		return nil, err
	} else if n > maxReplyBytes {
		return nil, fmt.Errorf("the reply is larger than the limit of %d bytes", maxReplyBytes)
	}
	resp.Body = io.NopCloser(strings.NewReader(body.String()))
	return resp, nil
}

// WrappedRoundTripper lets client-go find the transport below.
func (t boundedTransport) WrappedRoundTripper() http.RoundTripper { return t.next }
