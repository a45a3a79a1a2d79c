package cluster

import (
	"net"
	"net/mail"
	"strconv"
	"strings"
)

// MailSecurity is how the connection to a mail server is protected.
type MailSecurity int

// The values of MailSecurity.
const (
	MailStartTLS MailSecurity = iota // TLS after the greeting, which the server must offer
	MailTLS                          // TLS from the start (RFC 8314)
	MailPlain                        // none, for a relay in a trusted network
)

// MailServer is a parsed [ReceiverSpec.SMTP].
type MailServer struct {
	Host, Port string
	Security   MailSecurity
}

// mailSchemes holds each scheme's security and default port.
var mailSchemes = map[string]MailServer{
	"smtp":  {Port: "587", Security: MailStartTLS},
	"smtps": {Port: "465", Security: MailTLS},
	"plain": {Port: "25", Security: MailPlain},
}

// ParseMailServer reads HOST:PORT, or SCHEME://HOST[:PORT]. Errors are InvalidArgument.
func ParseMailServer(text string) (MailServer, error) {
	scheme, address, hasScheme := strings.Cut(text, "://")
	server, known := mailSchemes[strings.ToLower(scheme)]
	if !hasScheme {
		address, known = text, true
	}

	address = strings.TrimSuffix(address, "/")
	if _, _, err := net.SplitHostPort(address); err != nil {
		address += ":" + server.Port
	}

	server.Host, server.Port, _ = net.SplitHostPort(address)
	port, err := strconv.ParseUint(server.Port, 10, 16)
	if !known || server.Host == "" || strings.ContainsAny(server.Host, "/@") || err != nil || port == 0 {
		return MailServer{}, invalidArgument("invalid SMTP server %q: give HOST:PORT, such as smtp.example.org:587; "+
			"put smtps:// before it for TLS from the start, or plain:// for none", text)
	}

	if server.Security == MailStartTLS && port == 465 {
		server.Security = MailTLS
	}
	return server, nil
}

// Sender returns the validated sender of a mail receiver.
func (s *ReceiverSpec) Sender() mail.Address {
	if from, err := mail.ParseAddress(s.From); err == nil {
		return *from
	}
	return mail.Address{Address: s.To[0]}
}
