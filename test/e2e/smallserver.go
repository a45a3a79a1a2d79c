package e2e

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

// YearLab is a swarm on one small server, whose owner reads only what its receiver gets.
type YearLab struct {
	*TestLab
	Inbox *AlertInbox
}

// NewYearLab starts the server with the options, which must have Small.
func NewYearLab(tl *TestLab, o lab.Options) YearLab {
	o.Nodes = 1
	err := tl.Up(tl.T.Context(), o)
	if errors.Is(err, lab.ErrNoLoopDevice) {
		tl.T.Skip(err)
	}
	tl.Check(err)
	tl.CreateSwarm(1, 1)

	y := YearLab{tl, &AlertInbox{}}
	listener := tl.ListenIn(lab.ClientNamespace, lab.ClientAddr+":0")
	server := &http.Server{Handler: y.Inbox, ReadHeaderTimeout: time.Minute}
	go func() { _ = server.Serve(listener) }()
	tl.T.Cleanup(func() {
		server.Close()
		for _, alert := range y.Inbox.List() {
			tl.T.Log("The receiver got:", alert)
		}
	})

	tl.CLI(1, "secret", "create", "url", tl.WriteTempFile("http://"+listener.Addr().String()))
	tl.CLI(1, "alert", "receiver", "create", "owner", "--webhook", "--url-secret", "url")
	return y
}

// ReceivedAlert is an alert in Alertmanager's format.
type ReceivedAlert struct {
	Status      string
	Labels      struct{ Alertname, Subject string }
	Annotations struct{ Summary, Description string }
}

// String returns the alert as one line.
func (a ReceivedAlert) String() string {
	return fmt.Sprintf("%s %s: %s; %s", a.Status, a.Labels.Alertname, a.Annotations.Summary, a.Annotations.Description)
}

// FiresWith reports whether the alert is firing, and its text matches the pattern.
func (a ReceivedAlert) FiresWith(pattern string) bool {
	text := a.Annotations.Summary + "; " + a.Annotations.Description
	return a.Status == "firing" && regexp.MustCompile(pattern).MatchString(text)
}

// AlertInbox is a webhook receiver that keeps all alerts in the order of their arrival.
type AlertInbox struct {
	mu     sync.Mutex
	alerts []ReceivedAlert
}

// ServeHTTP receives the alerts of one webhook call.
func (in *AlertInbox) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var message struct{ Alerts []ReceivedAlert }
	if err := json.NewDecoder(r.Body).Decode(&message); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}

	in.mu.Lock()
	defer in.mu.Unlock()
	in.alerts = append(in.alerts, message.Alerts...)
}

// List returns the alerts that have arrived.
func (in *AlertInbox) List() []ReceivedAlert {
	in.mu.Lock()
	defer in.mu.Unlock()
	return slices.Clone(in.alerts)
}

// WantAlertAfter causes a fault, and waits for a new alert whose text matches the pattern of its cause.
func (y YearLab) WantAlertAfter(fault func(host int) error, cause string) {
	y.T.Helper()
	known := len(y.Inbox.List())
	y.Check(fault(1))

	y.WaitFor(time.Minute, "the receiver is told: "+cause, func(context.Context) error {
		news := y.Inbox.List()[known:]
		if !slices.ContainsFunc(news, func(a ReceivedAlert) bool { return a.FiresWith(cause) }) {
			return fmt.Errorf("got %v", news)
		}
		return nil
	})
}
