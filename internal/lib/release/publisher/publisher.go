// Package publisher knows where Shoal's releases come from, and checks that they do.
//
// A release is a directory of files, a list of their checksums, and an OpenSSH signature of that list. Every file has
// the version in its name, so the list vouches for the version too. The site and the transport are trusted for nothing.
package publisher

import (
	"bytes"
	"context"
	_ "embed"
	"errors"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"slices"
	"strings"

	"github.com/hiddeco/sshsig"
	"golang.org/x/crypto/ssh"

	"shoal.dev/shoal/internal/lib/release"
)

// Variable is the environment variable that names a file to use instead of the embedded publisher.conf: for a mirror,
// one's own releases, or a test.
const Variable = "SHOAL_PUBLISHER"

//go:embed publisher.conf
var embedded string

// Publisher is a download site and the keys that sign its releases. Either may be missing.
type Publisher struct {
	// Site is an http or https URL without a trailing slash, or "".
	Site string
	// Keys are equals: a signature by any of them counts.
	Keys []ssh.PublicKey
}

// Load returns the publisher in the file that [Variable] names, or else the embedded one.
func Load() (Publisher, error) {
	name, text := "publisher.conf", embedded
	if path := os.Getenv(Variable); path != "" {
		data, err := os.ReadFile(path)
		if err != nil {
			return Publisher{}, fmt.Errorf("%s: %w", Variable, err)
		}

		name, text = path, string(data)
	}

	p, err := parse(text)
	if err != nil {
		return Publisher{}, fmt.Errorf("%s, %w", name, err)
	}

	return p, nil
}

func parse(text string) (Publisher, error) {
	var p Publisher
	for i, line := range strings.Split(text, "\n") {
		if err := p.parseLine(strings.Fields(line)); err != nil {
			return Publisher{}, fmt.Errorf("line %d: %w", i+1, err)
		}
	}

	return p, nil
}

func (p *Publisher) parseLine(words []string) error {
	switch {
	case len(words) == 0 || strings.HasPrefix(words[0], "#"):
		return nil

	case words[0] == "site" && len(words) == 2 && p.Site == "":
		u, err := url.Parse(words[1])
		if err != nil || u.Scheme != "https" && u.Scheme != "http" || u.Host == "" || u.User != nil ||
			strings.ContainsAny(words[1], "?#") {
			return errors.New("the site is not of the form https://HOST[/PATH]")
		}

		p.Site = strings.TrimRight(words[1], "/")
		return nil

	case words[0] == "key":
		key, _, options, _, err := ssh.ParseAuthorizedKey([]byte(strings.Join(words[1:], " ")))
		if err != nil || len(options) > 0 {
			return errors.New(`"key" must be followed by the line of a .pub file`)
		}

		p.Keys = append(p.Keys, key)
		return nil
	}

	return errors.New(`expected one "site URL", and any number of "key TYPE BASE64"`)
}

// Verify returns nil if signature is that of list, made for a release by one of the keys.
func (p Publisher) Verify(list, signature []byte) error {
	sig, err := sshsig.Unarmor(signature)
	if err != nil {
		return fmt.Errorf("%s is not an OpenSSH signature", release.SignatureFile)
	}

	isSigner := func(key ssh.PublicKey) bool { return bytes.Equal(key.Marshal(), sig.PublicKey.Marshal()) }
	if !slices.ContainsFunc(p.Keys, isSigner) {
		return fmt.Errorf("%s is signed with a key that this client does not trust:\n%s",
			release.ChecksumFile, ssh.FingerprintSHA256(sig.PublicKey))
	}

	err = sshsig.Verify(bytes.NewReader(list), sig, sig.PublicKey, sig.HashAlgorithm, release.SignatureNamespace)
	if err != nil {
		return fmt.Errorf("%s does not match its signature", release.ChecksumFile)
	}

	return nil
}

// Sign writes the signature of the file list beside it, unless clients would refuse it. It leaves the signing to
// ssh-keygen, so key may have a passphrase, be on a token, or be the public half of one in an agent.
func (p Publisher) Sign(ctx context.Context, list, key string) error {
	text, err := os.ReadFile(list)
	if err != nil {
		return err
	}

	cmd := exec.CommandContext(ctx, "ssh-keygen", "-q", "-Y", "sign", "-n", release.SignatureNamespace, "-f", key)
	cmd.Stdin, cmd.Stderr = bytes.NewReader(text), os.Stderr
	signature, err := cmd.Output()
	if err != nil {
		return fmt.Errorf("signing with %s: ssh-keygen: %w", key, err)
	}
	if p.Verify(text, signature) != nil {
		return fmt.Errorf("clients would not trust %s: add its public key to publisher.conf, or to the file in %s",
			key, Variable)
	}

	return os.WriteFile(list+".sig", signature, 0o644)
}
