// Package aws implements the contracts of the packages cloud, fleet and dnszone with the AWS SDK. Only shoal-aws links
// it. It reads no profile, and changes no resource that lacks the swarm's tag.
package aws

import (
	"context"
	"errors"
	"net/http"
	"sync"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/credentials/ec2rolecreds"
	"github.com/aws/aws-sdk-go-v2/feature/ec2/imds"
	"github.com/aws/aws-sdk-go-v2/service/autoscaling"
	"github.com/aws/aws-sdk-go-v2/service/ecr"
	elb "github.com/aws/aws-sdk-go-v2/service/elasticloadbalancingv2"
	"github.com/aws/aws-sdk-go-v2/service/route53"
	"github.com/aws/aws-sdk-go-v2/service/ssm"
	"github.com/aws/smithy-go"
	"github.com/aws/smithy-go/middleware"

	"shoal.dev/shoal/internal/edge/cloud"
)

// requestTimeout bounds one attempt of a request. The SDK makes three.
const requestTimeout = 15 * time.Second

// Client acts for one machine. It is safe for concurrent use.
type Client struct {
	cfg         cloud.Config
	credentials *aws.CredentialsCache
	sender      aws.HTTPClient

	metadata *imds.Client
	ssm      *ssm.Client
	scaling  *autoscaling.Client
	elb      *elb.Client
	route53  *route53.Client
	ecr      *ecr.Client

	balancing sync.Mutex
	zoneIDs   sync.Map // by name
	keptDisks sync.Map // by instance
}

// New returns a client that makes all its connections with transport. It uses the machine's role, unless getenv has
// an access key.
func New(cfg cloud.Config, transport *http.Transport, getenv func(string) string) *Client {
	direct := transport.Clone()
	direct.Proxy = nil // a proxy would answer with its own machine's metadata

	c := &Client{cfg: cfg}
	c.metadata = imds.New(imds.Options{
		Endpoint:          cfg.Metadata,
		HTTPClient:        &http.Client{Transport: direct, Timeout: requestTimeout},
		ClientEnableState: imds.ClientEnabled,
		EnableFallback:    aws.FalseTernary, // IMDSv2 only
	})

	var source aws.CredentialsProvider = ec2rolecreds.New(func(o *ec2rolecreds.Options) { o.Client = c.metadata })
	if key := getenv("AWS_ACCESS_KEY_ID"); key != "" {
		source = credentials.NewStaticCredentialsProvider(key, getenv("AWS_SECRET_ACCESS_KEY"), "")
	}
	c.credentials = aws.NewCredentialsCache(source)

	shared := aws.Config{
		Region:      cfg.Region,
		Credentials: c.credentials,
		HTTPClient:  &http.Client{Transport: transport, Timeout: requestTimeout},
		APIOptions: []func(*middleware.Stack) error{func(s *middleware.Stack) error {
			return s.Initialize.Add(middleware.InitializeMiddlewareFunc("refusals", handleRefusal), middleware.Before)
		}},
	}
	if cfg.Endpoint != "" {
		shared.BaseEndpoint = &cfg.Endpoint
	}

	c.sender = shared.HTTPClient
	c.ssm = ssm.NewFromConfig(shared)
	c.scaling = autoscaling.NewFromConfig(shared)
	c.elb = elb.NewFromConfig(shared)
	c.route53 = route53.NewFromConfig(shared)
	c.ecr = ecr.NewFromConfig(shared)
	return c
}

// handleRefusal strips the request's ID from the error, so that a lasting problem keeps its text and is logged once.
func handleRefusal(
	ctx context.Context,
	in middleware.InitializeInput,
	next middleware.InitializeHandler,
) (middleware.InitializeOutput, middleware.Metadata, error) {
	out, metadata, err := next.HandleInitialize(ctx, in)
	refusal, ok := errors.AsType[smithy.APIError](err)
	if !ok {
		return out, metadata, err
	}

	return out, metadata, refusal
}

// hasCode reports whether AWS refused a request with this error code.
func hasCode(err error, code string) bool {
	refusal, ok := errors.AsType[smithy.APIError](err)
	return ok && refusal.ErrorCode() == code
}

// paginator matches all of the SDK's paginators.
type paginator[Page, Options any] interface {
	HasMorePages() bool
	NextPage(context.Context, ...func(*Options)) (Page, error)
}

func forEachPage[Page, Options any](ctx context.Context, p paginator[Page, Options], use func(Page)) error {
	for p.HasMorePages() {
		page, err := p.NextPage(ctx)
		if err != nil {
			return err
		}

		use(page)
	}

	return nil
}
