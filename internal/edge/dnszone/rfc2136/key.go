package rfc2136

import (
	"encoding/base64"
	"errors"
	"regexp"
	"slices"
	"strings"

	"github.com/miekg/dns"
)

// tsigKey signs requests (RFC 8945). name and algorithm are canonical, and secret is in base64.
type tsigKey struct {
	name      string
	algorithm string
	secret    string
}

// parseKey reads one key statement of bind9, or ALGORITHM:NAME:SECRET as nsupdate takes it. Errors never quote text.
func parseKey(text string) (tsigKey, error) {
	var key tsigKey
	switch words := splitStatement(text); {
	case len(words) == 1 && strings.Count(words[0], ":") == 2:
		parts := strings.Split(words[0], ":")
		key = tsigKey{algorithm: parts[0], name: parts[1], secret: parts[2]}
	case len(words) == 6 && strings.EqualFold(words[0], "key"):
		fields := map[string]string{strings.ToLower(words[2]): words[3], strings.ToLower(words[4]): words[5]}
		key = tsigKey{name: words[1], algorithm: fields["algorithm"], secret: fields["secret"]}
	default:
		return key, errors.New("it must hold one key as tsig-keygen prints it, or ALGORITHM:NAME:SECRET")
	}

	key.name = dns.CanonicalName(key.name)
	key.algorithm = dns.CanonicalName(key.algorithm)
	return key, key.validate()
}

// splitStatement returns the words of text, without comments and punctuation. Base64 may contain "//".
func splitStatement(text string) (words []string) {
	token := regexp.MustCompile(`"[^"]*"|(?:#|//).*|/\*(?s:.*?)\*/|[^\s{};"\x{FEFF}]+`)
	for _, word := range token.FindAllString(text, -1) {
		if word[0] != '#' && word[0] != '/' {
			words = append(words, strings.Trim(word, `"`))
		}
	}
	return words
}

func (k tsigKey) validate() error {
	supported := []string{dns.HmacSHA1, dns.HmacSHA224, dns.HmacSHA256, dns.HmacSHA384, dns.HmacSHA512}
	if !slices.Contains(supported, k.algorithm) {
		return errors.New("the key's algorithm is not supported: create one with 'tsig-keygen -a hmac-sha256'")
	}
	if _, ok := dns.IsDomainName(k.name); !ok || k.name == "." {
		return errors.New("the key's name is not a domain name")
	}
	if secret, err := base64.StdEncoding.DecodeString(k.secret); err != nil || len(secret) == 0 {
		return errors.New("the key's secret is not base64")
	}
	return nil
}
