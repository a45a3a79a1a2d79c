// Package notify delivers notices to receivers: webhooks, Slack and mail. It decides how a notice reads and when it is
// retried, but never what is worth a notice.
//
// The leader claims a notice with a commit, which a deposed leader cannot make, then sends it, then deletes it. A
// notice arrives twice only if the leader dies before the deletion or the response is lost, and then with the same ID.
//
// Errors never contain a receiver's URL or password, because viewers and other receivers see them.
package notify

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/lib/textfile"
)

// sendTimeout bounds one attempt, including its claim.
const sendTimeout = 10 * time.Second

// Sender sends the messages of one manager. It is safe for concurrent use.
type Sender struct {
	Store *store.Store
	// Dial replaces TCP and the environment's proxies. It may be nil.
	Dial func(ctx context.Context, addr string) (net.Conn, error)
	Log  *slog.Logger
}

// Test sends a test message. If that arrives, the receiver's queued notices follow at once.
func (s *Sender) Test(ctx context.Context, r *cluster.Receiver) cluster.ReceiverTest {
	id, now := cluster.NewID(), s.Store.Now()
	alert := cluster.AlertInfo{
		ID:      id,
		Rule:    "test",
		Subject: cluster.AlertSubject{Kind: cluster.KindReceiver, ID: r.ID, Name: r.Spec.Name},
		Level:   cluster.AlertWarning,
		What:    "this is a test of receiver " + r.Spec.Name,
		Since:   now,
		FiredAt: now,
	}

	start := time.Now()
	response, err := s.send(ctx, r, id, alert)
	result := cluster.ReceiverTest{Response: response, Took: time.Since(start)}
	if err != nil {
		result.Problem = err.Error()
	} else {
		s.commit(ctx, func(tx *store.Tx) { recordDelivery(tx, r.ID, nil, s.Store.Now()) })
	}

	return result
}

// send makes one attempt, and returns a summary of the server's response.
func (s *Sender) send(
	ctx context.Context,
	r *cluster.Receiver,
	id string,
	alerts ...cluster.AlertInfo,
) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, sendTimeout)
	defer cancel()

	snap := s.Store.Snapshot()
	secret, err := readSecret(snap, &r.Spec)
	if err != nil {
		return "", err
	}

	transport := s.sendHTTP
	if r.Spec.Type == cluster.ReceiverMail {
		transport = s.sendMail
	}

	m := &message{
		id:       id,
		swarmID:  snap.Swarm().ID,
		receiver: &r.Spec,
		alerts:   alerts,
	}
	response, err := transport(ctx, secret, m)
	if errors.As(err, new(contentError)) && len(alerts) > 0 {
		response, err = transport(ctx, secret, m.shorten())
	}
	if err != nil {
		return "", explainFailure(ctx, err)
	}

	return response, nil
}

// contentError is a refusal that may be due to a message's size or words. Retrying such a message unchanged would hold
// up all later ones.
type contentError struct{ error }

func explainFailure(ctx context.Context, err error) error {
	switch {
	case errors.As(err, new(noGreetingError)):
		return errors.New("the mail server has not greeted: if it expects TLS from the start, " +
			"put smtps:// before its address")
	case errors.As(err, new(tls.RecordHeaderError)):
		return errors.New("the server does not speak TLS on that port: check the scheme and the port")
	case errors.Is(ctx.Err(), context.DeadlineExceeded):
		return fmt.Errorf("no response within %s", sendTimeout)
	case errors.As(err, new(x509.UnknownAuthorityError)):
		return errors.New("the server's certificate is from an unknown authority: " +
			"give its root with 'shoal alert receiver update --ca-cert'")
	}

	return errors.New(cluster.AlertText(err.Error()))
}

// CheckSecret returns an error unless the receiver's secret exists and can be used.
func CheckSecret(snap *store.Snapshot, spec *cluster.ReceiverSpec) error {
	_, err := readSecret(snap, spec)
	return err
}

// readSecret returns the receiver's URL or password, without what editors and echo add to it.
func readSecret(snap *store.Snapshot, spec *cluster.ReceiverSpec) (string, error) {
	name := spec.SecretName()
	if name == "" {
		return "", nil
	}

	secret, ok := snap.SecretByName(name)
	if !ok {
		return "", fmt.Errorf("secret %.80q not found: create it with 'shoal secret create'", name)
	}

	data, ok := store.Get[*cluster.SecretData](snap, secret.ID)
	if !ok || secret.Spec.Templating != nil {
		return "", fmt.Errorf("secret %s has a driver or a template, which work only for tasks: use a plain one", name)
	}

	text := strings.TrimRight(string(textfile.ToUTF8(data.Data)), "\r\n")
	if spec.Type == cluster.ReceiverMail {
		return text, nil
	}

	text = strings.TrimSpace(text)
	if !isWebURL(text) {
		return "", fmt.Errorf("secret %s must hold one http:// or https:// URL, in UTF-8 and without quotes: "+
			"replace it with 'shoal secret rotate'", name)
	}
	return text, nil
}

func (s *Sender) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	if s.Dial != nil {
		return s.Dial(ctx, addr)
	}
	return (&net.Dialer{Timeout: sendTimeout}).DialContext(ctx, network, addr)
}

func newTLSConfig(spec *cluster.ReceiverSpec) *tls.Config {
	config := &tls.Config{}
	if spec.CACert != "" {
		config.RootCAs = x509.NewCertPool()
		config.RootCAs.AppendCertsFromPEM([]byte(spec.CACert))
	}
	return config
}
