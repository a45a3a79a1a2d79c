package notify

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"mime"
	"mime/quotedprintable"
	"net"
	"net/smtp"
	"net/textproto"
	"slices"
	"strings"
	"time"

	"shoal.dev/shoal/internal/cluster"
)

// maxSMTPInput bounds all responses of a server, in bytes. Package smtp reads lines of any length.
const maxSMTPInput = 1 << 20

// noGreetingError is the failure of a server to greet in plain text. One that waits for TLS fails so.
type noGreetingError struct{ error }

func (s *Sender) sendMail(ctx context.Context, password string, m *message) (string, error) {
	server, err := cluster.ParseMailServer(m.receiver.SMTP)
	if err != nil {
		return "", err
	}

	conn, err := s.dial(ctx, "tcp", net.JoinHostPort(server.Host, server.Port))
	if err != nil {
		return "", err
	}
	defer conn.Close()

	stop := context.AfterFunc(ctx, func() { conn.Close() })
	defer stop()

	client, err := startSession(limitedConn{conn, io.LimitReader(conn, maxSMTPInput)}, server, m)
	if err != nil {
		return "", err
	}

	if m.receiver.PasswordSecret != "" {
		user := cmp.Or(m.receiver.User, m.from())
		if err := client.Auth(&passwordAuth{user: user, password: password}); err != nil {
			return "", fmt.Errorf("signing in as %s: %w", user, err)
		}
	}

	refused, err := sendEnvelope(client, m)
	if err != nil {
		return "", err
	}
	if err := sendContent(client, m); err != nil {
		return "", err
	}

	_ = client.Quit() // the server has accepted the mail
	if len(refused) > 0 {
		s.Log.Warn("the mail server refuses some addresses", "receiver", m.receiver.Name, "addresses", refused)
		return "250 OK (but refused: " + strings.Join(refused, ", ") + ")", nil
	}
	return "250 OK", nil
}

type limitedConn struct {
	net.Conn
	limited io.Reader
}

func (c limitedConn) Read(p []byte) (int, error) { return c.limited.Read(p) }

// startSession returns a client whose connection is as secure as the server's address says.
func startSession(conn net.Conn, server cluster.MailServer, m *message) (*smtp.Client, error) {
	config := newTLSConfig(m.receiver)
	config.ServerName = server.Host
	if server.Security == cluster.MailTLS {
		conn = tls.Client(conn, config)
	}

	client, err := smtp.NewClient(conn, server.Host)
	if err != nil {
		err = fmt.Errorf("reading the greeting of %s: %w", m.receiver.SMTP, err)
		if server.Security != cluster.MailTLS && !errors.As(err, new(*textproto.Error)) {
			err = noGreetingError{err}
		}
		return nil, err
	}
	if err := client.Hello(m.domain()); err != nil || server.Security != cluster.MailStartTLS {
		return client, err
	}

	if ok, _ := client.Extension("STARTTLS"); !ok {
		return nil, fmt.Errorf("%s offers no TLS: try port 587 or 465, or put plain:// before the address of a relay "+
			"in a network that you trust", m.receiver.SMTP)
	}
	return client, client.StartTLS(config)
}

// sendEnvelope returns the recipients that the server refuses for good. That is an error only if it refuses all: one
// deleted mailbox must not keep alerts from the others.
func sendEnvelope(client *smtp.Client, m *message) (refused []string, err error) {
	if err := client.Mail(m.from()); err != nil {
		return nil, fmt.Errorf("sender %s: %w", m.from(), err)
	}

	for _, to := range m.receiver.To {
		err := client.Rcpt(to)
		if err == nil {
			continue
		}

		refused = append(refused, to)
		reply, ok := errors.AsType[*textproto.Error](err)
		if !ok || reply.Code < 500 || len(refused) == len(m.receiver.To) {
			return nil, fmt.Errorf("recipient %s: %w", to, err)
		}
	}

	return refused, nil
}

func sendContent(client *smtp.Client, m *message) error {
	w, err := client.Data()
	if err != nil {
		return err
	}
	if _, err := w.Write(composeMail(m)); err != nil {
		return err
	}

	err = w.Close()
	if reply, ok := errors.AsType[*textproto.Error](err); ok && reply.Code >= 500 {
		return contentError{err}
	}
	return err
}

func (m *message) from() string   { return m.receiver.Sender().Address }
func (m *message) domain() string { return m.from()[strings.LastIndex(m.from(), "@")+1:] }

func composeMail(m *message) []byte {
	var b bytes.Buffer
	header := func(name, value string) { fmt.Fprintf(&b, "%s: %s\r\n", name, value) }
	from := m.receiver.Sender()
	from.Name = cmp.Or(from.Name, "Shoal")
	header("From", from.String())
	header("To", strings.Join(m.receiver.To, ",\r\n "))
	header("Subject", mime.BEncoding.Encode("utf-8", m.subject()))
	header("Date", time.Now().Format(time.RFC1123Z))
	header("Message-ID", "<"+m.id+"@"+m.domain()+">")
	header("Auto-Submitted", "auto-generated")
	header("MIME-Version", "1.0")
	header("Content-Type", "text/plain; charset=utf-8")
	header("Content-Transfer-Encoding", "quoted-printable")
	b.WriteString("\r\n")

	body := quotedprintable.NewWriter(&b)
	fmt.Fprintf(body, "%s\n\nSent by swarm %s.\n", m.text(len(m.alerts)), m.swarmID)
	body.Close()
	return b.Bytes()
}

// passwordAuth signs in with PLAIN or else with LOGIN, which package smtp lacks and some large providers require.
type passwordAuth struct {
	user, password string
	replies        []string // to the server's remaining prompts
}

func (a *passwordAuth) Start(server *smtp.ServerInfo) (mechanism string, initial []byte, err error) {
	switch {
	case slices.Contains(server.Auth, "PLAIN"):
		return smtp.PlainAuth("", a.user, a.password, server.Name).Start(server)
	case slices.Contains(server.Auth, "LOGIN"):
		a.replies = []string{a.user, a.password}
		return "LOGIN", nil, nil
	}
	return "", nil, errors.New("the server takes passwords neither by PLAIN nor by LOGIN")
}

func (a *passwordAuth) Next(_ []byte, more bool) ([]byte, error) {
	if !more {
		return nil, nil
	}
	if len(a.replies) == 0 {
		return nil, errors.New("the server asks for more than a user and a password")
	}

	reply := a.replies[0]
	a.replies = a.replies[1:]
	return []byte(reply), nil
}
