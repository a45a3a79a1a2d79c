package lab_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"sync"
	"time"

	"shoal.dev/shoal/lab"
)

// yearLab is a swarm on one small server, whose owner reads only what its receiver gets.
type yearLab struct {
	*testLab
	inbox *alertInbox
}

// newYearLab starts the server with the options, which must have Small.
func newYearLab(tl *testLab, o lab.Options) yearLab {
	o.Nodes = 1
	err := tl.Up(tl.t.Context(), o)
	if errors.Is(err, lab.ErrNoLoopDevice) {
		tl.t.Skip(err)
	}
	tl.check(err)
	tl.createSwarm(1, 1)

	y := yearLab{tl, &alertInbox{}}
	listener := tl.listenIn(lab.ClientNamespace, lab.ClientAddr+":0")
	server := &http.Server{Handler: y.inbox, ReadHeaderTimeout: time.Minute}
	go func() { _ = server.Serve(listener) }()
	tl.t.Cleanup(func() {
		server.Close()
		for _, alert := range y.inbox.list() {
			tl.t.Log("The receiver got:", alert)
		}
	})

	tl.shoal(1, "secret", "create", "url", tl.writeTempFile("http://"+listener.Addr().String()))
	tl.shoal(1, "alert", "receiver", "create", "owner", "--webhook", "--url-secret", "url")
	return y
}

// receivedAlert is an alert in Alertmanager's format.
type receivedAlert struct {
	Status      string
	Labels      struct{ Alertname, Subject string }
	Annotations struct{ Summary, Description string }
}

func (a receivedAlert) String() string {
	return fmt.Sprintf("%s %s: %s; %s", a.Status, a.Labels.Alertname, a.Annotations.Summary, a.Annotations.Description)
}

// firesWith reports whether the alert is firing, and its text matches the pattern.
func (a receivedAlert) firesWith(pattern string) bool {
	text := a.Annotations.Summary + "; " + a.Annotations.Description
	return a.Status == "firing" && regexp.MustCompile(pattern).MatchString(text)
}

// alertInbox is a webhook receiver that keeps all alerts in the order of their arrival.
type alertInbox struct {
	mu     sync.Mutex
	alerts []receivedAlert
}

func (in *alertInbox) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var message struct{ Alerts []receivedAlert }
	if err := json.NewDecoder(r.Body).Decode(&message); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}

	in.mu.Lock()
	defer in.mu.Unlock()
	in.alerts = append(in.alerts, message.Alerts...)
}

func (in *alertInbox) list() []receivedAlert {
	in.mu.Lock()
	defer in.mu.Unlock()
	return slices.Clone(in.alerts)
}

// findLatest returns the last that the owner has heard from a rule about a subject, or a zero alert.
func (in *alertInbox) findLatest(rule, subject string) receivedAlert {
	for _, alert := range slices.Backward(in.list()) {
		if alert.Labels.Alertname == rule && alert.Labels.Subject == subject {
			return alert
		}
	}
	return receivedAlert{}
}

// wantAlertAfter causes a fault, and waits for a new alert whose text matches the pattern of its cause.
func (y yearLab) wantAlertAfter(fault func(host int) error, cause string) {
	y.t.Helper()
	known := len(y.inbox.list())
	y.check(fault(1))

	y.waitFor(time.Minute, "the receiver is told: "+cause, func(context.Context) error {
		news := y.inbox.list()[known:]
		if !slices.ContainsFunc(news, func(a receivedAlert) bool { return a.firesWith(cause) }) {
			return fmt.Errorf("got %v", news)
		}
		return nil
	})
}
