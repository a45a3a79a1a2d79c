package restic

import (
	"context"
	"crypto/md5"
	"crypto/sha256"
	"encoding/base64"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	v4 "github.com/aws/aws-sdk-go-v2/aws/signer/v4"

	"shoal.dev/shoal/internal/cluster"
)

const (
	// defaultRegion is where S3 expects a client to ask for a bucket's region.
	defaultRegion = "us-east-1"
	// maxS3AnswerBytes has room for the 1,000 lifecycle rules that a bucket can have.
	maxS3AnswerBytes = 1 << 20
)

// s3Bucket probes a bucket's protection. These few requests do not justify the SDK's client in the daemon.
type s3Bucket struct {
	url        url.URL // in path style
	folder     string  // the repository's, or empty
	id, secret string
	region     string // empty if the key does not name one
}

// s3Request is a request for an object, or else for the bucket.
type s3Request struct {
	method, object string
	query          string
	body           string
}

// s3Error is S3's answer to a request that has failed.
type s3Error struct {
	XMLName xml.Name `xml:"Error"`
	Code    string
	// Region is the bucket's, if the request was meant for another.
	Region string

	status int
}

// Error leaves the provider's message out, which may quote the key's ID or the account.
func (e *s3Error) Error() string {
	if !isPlainWord(e.Code) {
		return fmt.Sprintf("the provider answers %d %s", e.status, http.StatusText(e.status))
	}
	return fmt.Sprintf("the provider answers %d %s", e.status, e.Code)
}

func hasS3Code(err error, codes ...string) bool {
	refusal, ok := errors.AsType[*s3Error](err)
	return ok && slices.Contains(codes, refusal.Code)
}

func isPlainWord(text string) bool { return regexp.MustCompile(`^[\w-]{1,64}$`).MatchString(text) }

// UsesS3 reports whether a repository's address is that of an S3 bucket.
func UsesS3(address string) bool { return strings.HasPrefix(address, "s3:") }

// openBucket returns the bucket of a repository on S3. It sends no request.
func openBucket(access cluster.BackupAccess) (*s3Bucket, error) {
	parsed, err := parseBackend(access)
	if err != nil {
		return nil, err
	}
	if !UsesS3(access.Address) {
		return nil, errors.New("the repository is not on S3")
	}

	scheme, rest, hasScheme := strings.Cut(strings.TrimPrefix(access.Address, "s3:"), "://")
	if !hasScheme || strings.Contains(scheme, "/") {
		scheme, rest = "https", strings.TrimPrefix(access.Address, "s3:")
	}
	host, path, _ := strings.Cut(rest, "/")
	name, folder, _ := strings.Cut(path, "/")

	variables := map[string]string{}
	for _, entry := range parsed.env {
		variable, value, _ := strings.Cut(entry, "=")
		variables[variable] = value
	}

	return &s3Bucket{
		url:    url.URL{Scheme: scheme, Host: host, Path: "/" + name},
		folder: folder,
		id:     variables["AWS_ACCESS_KEY_ID"],
		secret: variables["AWS_SECRET_ACCESS_KEY"],
		region: variables["AWS_DEFAULT_REGION"],
	}, nil
}

// findRegion asks for the bucket's region, as restic does, unless the key names one. After a failure the region stays a
// guess, which a later answer may correct.
func (b *s3Bucket) findRegion(ctx context.Context) {
	if b.region != "" {
		return
	}

	b.region = defaultRegion
	var location struct {
		XMLName xml.Name `xml:"LocationConstraint"`
		Region  string   `xml:",chardata"`
	}
	if b.get(ctx, "location", &location) != nil {
		return
	}

	if location.Region == "EU" { // AWS's name for its oldest European region
		location.Region = "eu-west-1"
	}
	b.moveTo(location.Region)
}

// moveTo changes the region, and at AWS also the endpoint. It reports whether that has changed anything.
func (b *s3Bucket) moveTo(region string) bool {
	if !isPlainWord(region) {
		return false
	}

	before := *b
	b.region = region
	if regexp.MustCompile(`^s3([.-][a-z0-9.-]+)?\.amazonaws\.com$`).MatchString(b.url.Host) && region != before.region {
		b.url.Host = "s3." + region + ".amazonaws.com"
	}
	return *b != before
}

// get decodes one of the bucket's subresources, such as "versioning". It asks once more if it is told another region.
func (b *s3Bucket) get(ctx context.Context, subresource string, into any) error {
	req := s3Request{method: http.MethodGet, query: subresource + "="}
	err := b.send(ctx, req, into)
	if refusal, ok := errors.AsType[*s3Error](err); ok && b.moveTo(refusal.Region) {
		return b.send(ctx, req, into)
	}
	return err
}

// escapeS3Path returns a path as a signature needs it, which escapes more characters than a URL does.
func escapeS3Path(path string) string {
	return strings.NewReplacer("+", "%20", "%2F", "/").Replace(url.QueryEscape(path))
}

// send makes one request, and decodes the answer unless into is nil.
func (b *s3Bucket) send(ctx context.Context, r s3Request, into any) error {
	target := b.url
	if r.object != "" {
		target.Path += "/" + r.object
	}
	target.RawPath, target.RawQuery = escapeS3Path(target.Path), r.query

	req, err := http.NewRequestWithContext(ctx, r.method, target.String(), strings.NewReader(r.body))
	if err != nil {
		return errors.New("the address is no valid URL")
	}
	if r.body != "" { // S3 demands a checksum of these documents
		sum := md5.Sum([]byte(r.body))
		req.Header.Set("Content-MD5", base64.StdEncoding.EncodeToString(sum[:]))
	}
	if err := b.sign(req, r.body, time.Now()); err != nil {
		return err
	}

	// The signature is valid for one host only.
	client := http.Client{CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}
	resp, err := client.Do(req)
	if err != nil {
		return fmt.Errorf("cannot reach the provider: %w", errors.Unwrap(err)) // without the long URL
	}
	defer resp.Body.Close()

	body, err := io.ReadAll(io.LimitReader(resp.Body, maxS3AnswerBytes))
	if err != nil {
		return fmt.Errorf("cannot read the provider's answer: %w", err)
	}
	return decodeS3Answer(resp.StatusCode, resp.Header.Get("X-Amz-Bucket-Region"), body, into)
}

// errOtherAnswer comes from a server that ignores the subresource, and for example lists the bucket instead.
var errOtherAnswer = errors.New("the provider answers with another document")

func decodeS3Answer(status int, region string, body []byte, into any) error {
	if into == nil && (status == http.StatusOK || status == http.StatusNoContent) {
		return nil
	}
	if status != http.StatusOK {
		refusal := &s3Error{Region: region, status: status}
		_ = xml.Unmarshal(body, refusal) // a proxy's page has only the status
		return refusal
	}

	if xml.Unmarshal(body, into) != nil {
		return errOtherAnswer
	}
	return nil
}

// sign adds a signature of version 4 to a request.
func (b *s3Bucket) sign(req *http.Request, body string, now time.Time) error {
	sum := fmt.Sprintf("%x", sha256.Sum256([]byte(body)))
	req.Header.Set("X-Amz-Content-Sha256", sum)

	signer := v4.NewSigner(func(o *v4.SignerOptions) { o.DisableURIPathEscaping = true }) // S3 escapes a path only once
	key := aws.Credentials{AccessKeyID: b.id, SecretAccessKey: b.secret}
	return signer.SignHTTP(req.Context(), key, req, sum, "s3", b.region, now)
}
