package api

import (
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"

	authenticationv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/shepherd-project/shepherd/api/rbac"
	"github.com/shepherd-project/shepherd/fsm"
)

const (
	impersonatePrefix = "Impersonate-"

	groupAuthenticated   = "system:authenticated"
	groupUnauthenticated = "system:unauthenticated"
	userAnonymous        = "system:anonymous"
)

// impersonate returns r as a request of whom its headers name, once the caller may act
// as that user, with each of the groups and what else they say. Nobody becomes the agent
// of a node this way: that takes its certificate.
func (s *Server) impersonate(r *http.Request) (*http.Request, error) {
	caller := identityFrom(r.Context())
	as, header, err := parseImpersonation(caller, r.Header)
	if err != nil {
		return nil, err
	}
	if header == nil {
		return r, nil
	}
	if !isAdmin(caller) {
		if err := s.readIndex(r.Context()); err != nil {
			return nil, err
		}
		if err := s.authz.authorizeImpersonation(s.cfg.Store.View(), caller, as); err != nil {
			return nil, err
		}
	}
	as.Groups = impliedGroups(as)
	r = r.WithContext(withIdentity(r.Context(), as))
	r.Header = header
	return r, nil
}

// parseImpersonation returns the identity that the Impersonate-* headers name, and a copy of the
// header without them. The copy is nil if there are none. The caller must still be authorized.
func parseImpersonation(caller Identity, all http.Header) (as Identity, header http.Header, err error) {
	var asked []string
	for name := range all {
		if strings.HasPrefix(name, impersonatePrefix) {
			asked = append(asked, name)
		}
	}
	if len(asked) == 0 {
		return Identity{}, nil, nil
	}
	as = Identity{Extra: map[string][]string{}, actor: &caller}
	header = all.Clone()
	for _, name := range asked {
		values := header[name]
		header.Del(name) // what is passed on is no business of others
		extra, isExtra := strings.CutPrefix(name, authenticationv1.ImpersonateUserExtraHeaderPrefix)
		switch {
		case name == authenticationv1.ImpersonateUserHeader:
			as.User = values[0]
		case name == authenticationv1.ImpersonateUIDHeader:
			as.UID = values[0]
		case name == authenticationv1.ImpersonateGroupHeader:
			as.Groups = slices.Clone(values)
		case isExtra && extra != "":
			key := strings.ToLower(extra)
			if plain, err := url.PathUnescape(key); err == nil {
				key = plain
			}
			as.Extra[key] = append(as.Extra[key], values...)
		default:
			return Identity{}, nil, apierrors.NewBadRequest(fmt.Sprintf("cannot impersonate %q", strings.TrimPrefix(name, impersonatePrefix)))
		}
	}
	if as.User == "" {
		return Identity{}, nil, apierrors.NewBadRequest("groups, uid and extra can only be impersonated together with a user: the header Impersonate-User is missing")
	}
	return as, header, nil
}

// authorizeImpersonation asks for each part of an identity whether the caller may take it.
func (a *accessControl) authorizeImpersonation(view *fsm.View, caller, as Identity) error {
	user := requestInfo{GVR: corev1.SchemeGroupVersion.WithResource("users"), Name: as.User}
	if namespace, name, ok := splitServiceAccount(as.User); ok {
		user = requestInfo{GVR: corev1.SchemeGroupVersion.WithResource("serviceaccounts"), Namespace: namespace, Name: name}
	}
	parts := []requestInfo{user}
	for _, group := range as.Groups {
		parts = append(parts, requestInfo{GVR: corev1.SchemeGroupVersion.WithResource("groups"), Name: group})
	}
	gv := schema.GroupVersion{Group: authenticationv1.GroupName, Version: "v1"}
	if as.UID != "" {
		parts = append(parts, requestInfo{GVR: gv.WithResource("uids"), Name: as.UID})
	}
	for key, values := range as.Extra {
		for _, value := range values {
			parts = append(parts, requestInfo{GVR: gv.WithResource("userextras"), Subresource: key, Name: value})
		}
	}
	for _, part := range parts {
		part.Verb = "impersonate"
		if err := a.authorize(view, caller, part); err != nil {
			return err
		}
	}
	return nil
}

// splitServiceAccount takes the user name of a service account apart.
func splitServiceAccount(user string) (namespace, name string, ok bool) {
	rest, ok := strings.CutPrefix(user, rbac.ServiceAccountPrefix)
	if !ok {
		return "", "", false
	}
	namespace, name, ok = strings.Cut(rest, ":")
	return namespace, name, ok && namespace != "" && name != "" && !strings.Contains(name, ":")
}

// impliedGroups are the groups of an impersonated user with those that it would have if it
// had come by itself.
func impliedGroups(as Identity) []string {
	groups := as.Groups
	if namespace, _, ok := splitServiceAccount(as.User); ok && len(groups) == 0 {
		groups = []string{"system:serviceaccounts", "system:serviceaccounts:" + namespace}
	}
	if slices.Contains(groups, groupAuthenticated) || slices.Contains(groups, groupUnauthenticated) {
		return groups
	}
	if as.User == userAnonymous {
		return append(groups, groupUnauthenticated)
	}
	return append(groups, groupAuthenticated)
}
