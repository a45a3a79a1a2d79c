package swarm

import (
	"context"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"shoal.dev/shoal/internal/cluster"
)

// This file has the columns "in maintenance" and "behind the sign-in". All cells of both say the same: the event has
// its usual effect, no edge lets a stranger through at any moment, and whoever may pass gets the right page afterwards.

const (
	maintenanceText = "Back at noon"
	listedAddress   = "192.0.2.77"
	// proxyAddress is that of each [newVisit]. It ends TLS for the sign-in, since the simulation has no certificates.
	proxyAddress = "192.0.2.1"
)

var tokenPattern = regexp.MustCompile(`shoal_[\w-]{30,}`)

func inMaintenance() siteState {
	return siteState{name: "in maintenance", cross: (*site).crossMaintenance, checkRoles: (*site).checkMaintenanceRoles}
}

func behindSignIn() siteState {
	return siteState{
		name:       "behind the sign-in",
		editFile:   withKey("services/web/deploy/labels/"+cluster.LabelSignIn, "true"),
		cross:      (*site).crossSignIn,
		checkRoles: (*site).checkSignInRoles,
	}
}

func (s *site) crossMaintenance(event siteEvent) {
	s.beginMaintenance()
	s.runAmongStrangers(event, isMaintenancePage)
	s.awaitPage("a listed address", event, newListedVisit)
	if !event.breaksRequests {
		s.wantNoAlertOnServices()
	}

	s.operator("stack", "maintenance", "--off", stackName)
	s.wantPage("after the maintenance", newVisit())
}

func (s *site) crossSignIn(event siteEvent) {
	s.serveConsole()
	token := s.createToken("visitor:" + stackName)

	s.runAmongStrangers(event, isSignInRequest)
	s.awaitPage("a visitor", event, func() *http.Request { return newSecureVisit(token) })
	if !event.breaksRequests {
		s.wantNoAlertOnServices()
	}
}

func (s *site) beginMaintenance() {
	file := s.writeFile("soon.html", maintenanceText)
	s.operator("stack", "maintenance", "--page="+file, "--allow="+listedAddress, stackName)
}

func isMaintenancePage(w *httptest.ResponseRecorder) bool {
	return w.Code == http.StatusServiceUnavailable && w.Body.String() == maintenanceText
}

func isSignInRequest(w *httptest.ResponseRecorder) bool { return w.Code == http.StatusUnauthorized }

func newListedVisit() *http.Request {
	r := newVisit()
	r.RemoteAddr = listedAddress + ":1234"
	return r
}

// newSecureVisit returns a request that has come over HTTPS. The token may be "".
func newSecureVisit(token string) *http.Request {
	r := newVisit()
	r.Header.Set("X-Forwarded-Proto", "https")
	if token != "" {
		r.Header.Set("Authorization", "Bearer "+token)
	}
	return r
}

func (s *site) serveConsole() {
	s.admin("edge", "enable", "--trusted-proxy="+proxyAddress)
	s.admin("console", "serve", "--self-signed")
}

// createToken returns a new token, which is named after its role, once the edges have had time to learn of it.
func (s *site) createToken(role cluster.Grant) string {
	name := strings.ReplaceAll(string(role), ":", "-")
	token := tokenPattern.FindString(s.outputOf(asAdmin, "token", "create", "--role="+string(role), name))
	time.Sleep(time.Second)
	return token
}

// runAmongStrangers lets the event happen while a stranger asks every running edge four times a second.
func (s *site) runAmongStrangers(event siteEvent, isWanted func(*httptest.ResponseRecorder) bool) {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()

	var stranger sync.WaitGroup
	stranger.Go(func() {
		for ; ctx.Err() == nil && !s.world.hasFailed(); time.Sleep(250 * time.Millisecond) {
			for n := range s.world.hosts {
				if w := s.send(n, newSecureVisit("")); w.Code != http.StatusTeapot && !isWanted(w) {
					s.world.failf("a stranger has got %d %s", w.Code, strings.TrimSpace(w.Body.String()))
				}
			}
		}
	})

	s.check(event.run(s))
	time.Sleep(15 * time.Second)
	cancel()
	stranger.Wait()
}

// awaitPage is [site.wantPage], after a time to recover if the event may fail requests.
func (s *site) awaitPage(who string, event siteEvent, newRequest func() *http.Request) {
	if event.breaksRequests {
		s.waitUntil(time.Minute, who+" gets a page", func() bool { return s.send(0, newRequest()).Code == http.StatusOK })
	}
	s.wantPage(who, newRequest())
}

// wantStatuses checks what the holder of each role gets from the site.
func (s *site) wantStatuses(want map[cluster.Grant]int) {
	for role, status := range want {
		if got := s.send(0, newSecureVisit(s.createToken(role))).Code; got != status {
			s.world.failf("the role %s gets status %d, want %d", role, got, status)
		}
	}
}

func (s *site) checkMaintenanceRoles() {
	for _, role := range []cluster.Grant{asViewer, "operator:blog", "previewer:" + stackName} {
		if s.try(role, "stack", "maintenance", stackName) == nil {
			s.world.failf("the role %s may begin a maintenance", role)
		}
	}
	s.operator("stack", "maintenance", "--dry-run", stackName)
	s.wantPage("after refusals and a dry run", newVisit())

	s.serveConsole()
	s.beginMaintenance()
	got := s.outputOf(asViewer, "status", stackName)
	if !strings.Contains(got, "In maintenance") || strings.Contains(got, listedAddress) {
		s.world.failf("a viewer's status is\n%s\nwant the maintenance without its addresses", got)
	}

	s.wantStatuses(map[cluster.Grant]int{
		asAdmin:                  http.StatusOK,
		asOperator:               http.StatusOK,
		asViewer:                 http.StatusServiceUnavailable,
		"visitor:" + stackName:   http.StatusServiceUnavailable,
		"previewer:" + stackName: http.StatusServiceUnavailable,
		"operator:blog":          http.StatusServiceUnavailable,
	})
}

func (s *site) checkSignInRoles() {
	s.serveConsole()
	if got := s.outputOf(asViewer, "status", stackName); !strings.Contains(got, "visitors must sign in") {
		s.world.failf("status does not mention the sign-in:\n%s", got)
	}

	s.wantStatuses(map[cluster.Grant]int{
		asAdmin:                  http.StatusOK,
		asOperator:               http.StatusOK,
		asViewer:                 http.StatusOK,
		"visitor:" + stackName:   http.StatusOK,
		"previewer:" + stackName: http.StatusUnauthorized,
		"operator:blog":          http.StatusUnauthorized,
	})
}

// CheckClosedSites checks how maintenance and the sign-in meet sleep, and a restore that requests cannot wait for.
func CheckClosedSites(t *testing.T, client Client) {
	t.Run("a stranger wakes nothing", func(t *testing.T) {
		runSite(t, client, behindSignIn(), siteEvent{editFile: addSleep}, (*site).checkStrangerWakesNothing)
	})
	t.Run("a restore shows the page", func(t *testing.T) {
		noWaiting := withKey("services/web/deploy/labels/"+cluster.LabelQueueTimeout, "off")
		runSite(t, client, siteState{editFile: noWaiting}, siteEvent{}, (*site).checkRestoreShowsPage)
	})
}

func (s *site) checkStrangerWakesNothing() {
	s.serveConsole()
	visitor, operator := s.createToken("visitor:"+stackName), s.createToken(asOperator)
	s.beginMaintenance()

	// Requests that are turned away do not keep the stack awake either.
	s.runAmongStrangers(siteEvent{run: func(*site) error {
		s.waitForSleep()
		s.takeStarts()
		if w := s.send(0, newSecureVisit(visitor)); !isMaintenancePage(w) {
			s.world.failf("a visitor has got status %d, want the maintenance page", w.Code)
		}
		return nil
	}}, isSignInRequest)

	if got := s.takeStarts(); len(got) > 0 {
		s.world.failf("requests that were turned away have started %v", got)
	}
	s.wantPage("an operator's request", newSecureVisit(operator))
}

func (s *site) checkRestoreShowsPage() {
	s.operator("stack", "maintenance", "--off", "--page="+s.writeFile("soon.html", maintenanceText), stackName)

	var restore sync.WaitGroup
	ctx, cancel := context.WithCancel(context.Background())
	restore.Go(func() {
		defer cancel()
		s.check(s.restoreStack())
	})

	var responses []*httptest.ResponseRecorder
	for ; ctx.Err() == nil; time.Sleep(50 * time.Millisecond) {
		responses = append(responses, s.send(0, newVisit()))
	}
	restore.Wait()

	isPlainError := func(w *httptest.ResponseRecorder) bool {
		return w.Code == http.StatusServiceUnavailable && !isMaintenancePage(w)
	}
	if !slices.ContainsFunc(responses, isMaintenancePage) || slices.ContainsFunc(responses, isPlainError) {
		s.world.failf("got a plain 503 or never the maintenance page in %d responses, want that page", len(responses))
	}
	s.wantPage("after the restore", newVisit())
}
