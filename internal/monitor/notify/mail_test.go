package notify

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/pem"
	"io"
	"mime"
	"mime/quotedprintable"
	"net"
	"net/http/httptest"
	"net/mail"
	"net/textproto"
	"strings"
	"sync"
	"testing"

	"shoal.dev/shoal/internal/cluster"
)

const implicitTLSPort = "465"

// mailServer serves one SMTP session.
type mailServer struct {
	scheme, port string
	from         string
	// replies holds the responses that are not 250, by a command or its first word.
	replies map[string]string

	commands []string
	mail     string
}

func (s *mailServer) serve(conn net.Conn, config *tls.Config) {
	defer conn.Close()
	text := textproto.NewConn(conn)
	if s.port == implicitTLSPort || s.scheme == "smtps://" {
		text = textproto.NewConn(tls.Server(conn, config))
	}

	_ = text.PrintfLine("220 ready")
	for {
		line, err := text.ReadLine()
		if err != nil || line == "QUIT" {
			return
		}

		s.commands = append(s.commands, line)
		switch verb, _, _ := strings.Cut(line, " "); verb {
		case "STARTTLS":
			_ = text.PrintfLine("220 go on")
			text = textproto.NewConn(tls.Server(conn, config))
		case "DATA":
			_ = text.PrintfLine("354 go on")
			data, _ := text.ReadDotBytes()
			s.mail = string(data)
			fallthrough
		default:
			_ = text.PrintfLine("%s", cmp.Or(s.replies[line], s.replies[verb], "250 ok"))
		}
	}
}

// receive has the sample alerts sent to the server, by user "u" with password "p ". It returns the commands.
func (s *mailServer) receive(t *testing.T) (string, error) {
	certs := httptest.NewTLSServer(nil) // only for its certificate
	defer certs.Close()

	spec := cluster.ReceiverSpec{
		Type:           cluster.ReceiverMail,
		To:             []string{"a@example.org", "b@example.org"},
		SMTP:           s.scheme + "example.com:" + s.port,
		From:           s.from,
		User:           "u",
		PasswordSecret: "key",
		CACert:         string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certs.Certificate().Raw})),
	}
	if s.scheme == "plain://" {
		spec.User, spec.PasswordSecret = "", ""
	}
	f := newFixture(t, spec, "p \r\n")

	var wg sync.WaitGroup
	f.sender.Dial = func(context.Context, string) (net.Conn, error) {
		wg.Wait() // for the previous session
		client, server := net.Pipe()
		wg.Go(func() { s.serve(server, certs.TLS) })
		return client, nil
	}

	_, err := f.sender.send(t.Context(), f.receiver(), "n", sampleAlerts()...)
	wg.Wait()
	return strings.Join(s.commands, "|"), err
}

func TestMail(t *testing.T) {
	s := &mailServer{port: "587"}
	s.replies = map[string]string{"EHLO": "250-hi\r\n250-STARTTLS\r\n250 AUTH LOGIN PLAIN", "AUTH": "235 ok"}
	want := "EHLO example.org|STARTTLS|EHLO example.org|AUTH PLAIN AHUAcCA=|MAIL FROM:<a@example.org>|" +
		"RCPT TO:<a@example.org>|RCPT TO:<b@example.org>|DATA"
	if got, err := s.receive(t); err != nil || got != want {
		t.Fatal(got, err)
	}

	m, err := mail.ReadMessage(strings.NewReader(s.mail))
	if err != nil {
		t.Fatal(err)
	}

	subject, _ := new(mime.WordDecoder).DecodeHeader(m.Header.Get("Subject"))
	if subject != "[ops] Critical: café has 0 of 1 tasks (and 1 more)" {
		t.Error(subject)
	}

	body, _ := io.ReadAll(quotedprintable.NewReader(m.Body))
	if m.Header.Get("Message-ID") != "<n@example.org>" || !strings.HasPrefix(string(body), "Critical: café has") {
		t.Error(s.mail)
	}
}

func TestMailWithImplicitTLSAndLogin(t *testing.T) {
	s := &mailServer{port: implicitTLSPort}
	s.replies = map[string]string{"EHLO": "250-hi\r\n250 AUTH LOGIN", "AUTH": "334 ", "dQ==": "334 ", "cCA=": "235 ok"}
	if got, err := s.receive(t); err != nil || !strings.HasPrefix(got, "EHLO example.org|AUTH LOGIN|dQ==|cCA=|MAIL") {
		t.Error(got, err)
	}
}

func TestMailByScheme(t *testing.T) {
	for scheme, want := range map[string]string{
		"smtps://": "EHLO b.test|AUTH PLAIN AHUAcCA=|MAIL FROM:<s@b.test>",
		"plain://": "EHLO b.test|MAIL FROM:<s@b.test>",
	} {
		s := &mailServer{scheme: scheme, port: "2465", from: "Swarm <s@b.test>"}
		s.replies = map[string]string{"EHLO": "250-hi\r\n250 AUTH PLAIN", "AUTH": "235 ok"}
		got, err := s.receive(t)
		if err != nil || !strings.HasPrefix(got, want) || !strings.Contains(s.mail, `From: "Swarm" <s@b.test>`) {
			t.Errorf("%s: got %q, %v and %q; want %q", scheme, got, err, s.mail, want)
		}
	}
}

func TestNoMailWithoutTLS(t *testing.T) {
	s := &mailServer{port: "25", replies: map[string]string{"EHLO": "250-hi\r\n250 AUTH PLAIN"}}
	if got, err := s.receive(t); got != "EHLO example.org" || !strings.Contains(describe(err), "offers no TLS") {
		t.Error(got, err)
	}
}

func TestRefusedMailIsAFailure(t *testing.T) {
	for _, verb := range []string{"AUTH", "MAIL", "RCPT", "DATA"} {
		s := &mailServer{port: implicitTLSPort}
		s.replies = map[string]string{"EHLO": "250-hi\r\n250 AUTH PLAIN", "AUTH": "235 ok"}
		s.replies[verb] = "550 not today"
		if _, err := s.receive(t); !strings.Contains(describe(err), "not today") {
			t.Error(verb, err)
		}
	}
}

func TestDeletedMailboxHoldsUpNoOther(t *testing.T) {
	for reply, delivered := range map[string]bool{"550 no such user": true, "450 try later": false} {
		s := &mailServer{port: implicitTLSPort}
		s.replies = map[string]string{"EHLO": "250-hi\r\n250 AUTH PLAIN", "AUTH": "235 ok"}
		s.replies["RCPT TO:<a@example.org>"] = reply
		if _, err := s.receive(t); (err == nil) != delivered || (s.mail != "") != delivered {
			t.Error(reply, err, s.mail)
		}
	}
}

func TestRefusedMailIsShortened(t *testing.T) {
	s := &mailServer{port: implicitTLSPort}
	s.replies = map[string]string{"EHLO": "250-hi\r\n250 AUTH PLAIN", "AUTH": "235 ok", "DATA": "554 spam"}
	if got, _ := s.receive(t); strings.Count(got, "DATA") != 2 || strings.Contains(s.mail, "@all") {
		t.Error(got, s.mail)
	}
}
