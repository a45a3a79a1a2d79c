package aws

import (
	"context"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/ssm"
	"github.com/aws/aws-sdk-go-v2/service/ssm/types"
)

// Path returns the full name of one of the swarm's parameters in the Parameter Store.
func (c *Client) Path(name string) string { return "/shoal/" + c.cfg.Swarm + "/" + name }

// Get returns a parameter's value, or "".
func (c *Client) Get(ctx context.Context, name string) (string, error) {
	out, err := c.ssm.GetParameter(ctx, &ssm.GetParameterInput{Name: new(c.Path(name)), WithDecryption: new(true)})
	if hasCode(err, "ParameterNotFound") {
		return "", nil
	}
	if err != nil {
		return "", err
	}

	return aws.ToString(out.Parameter.Value), nil
}

// Create writes a parameter unless it exists.
func (c *Client) Create(ctx context.Context, name, value string) error {
	if err := c.putParameter(ctx, name, value, false); !hasCode(err, "ParameterAlreadyExists") {
		return err
	}

	return nil
}

// Put writes a parameter.
func (c *Client) Put(ctx context.Context, name, value string) error {
	return c.putParameter(ctx, name, value, true)
}

func (c *Client) putParameter(ctx context.Context, name, value string, overwrite bool) error {
	_, err := c.ssm.PutParameter(ctx, &ssm.PutParameterInput{
		Name:      new(c.Path(name)),
		Value:     &value,
		Type:      types.ParameterTypeSecureString,
		Overwrite: &overwrite,
	})
	return err
}
