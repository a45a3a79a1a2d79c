package aws

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/ec2"
)

const (
	// parameterKeys holds the keys of new machines. Unless it is empty, they do not get the stack's key pair.
	parameterKeys = "SSHKeys"
	// maxParameterSize is CloudFormation's limit, in bytes.
	maxParameterSize = 4096
)

// trimKey returns a line of authorized_keys without its comment.
func trimKey(line string) string {
	fields := strings.Fields(line)
	return strings.Join(fields[:min(len(fields), 2)], " ")
}

func joinKeys(keys []string) string {
	return strings.Join(slices.Compact(slices.Sorted(slices.Values(keys))), ",")
}

// listKeys returns the keys that a new machine of the stack admits.
func (p *Provider) listKeys(ctx context.Context, s *stack) ([]string, error) {
	if keys := s.parameters[parameterKeys]; keys != "" {
		return strings.Split(keys, ","), nil
	}

	in := &ec2.DescribeKeyPairsInput{KeyNames: []string{s.parameters["KeyName"]}, IncludePublicKey: new(true)}
	out, err := p.ec2.DescribeKeyPairs(ctx, in)
	if err != nil || len(out.KeyPairs) == 0 {
		return nil, err
	}
	return []string{trimKey(aws.ToString(out.KeyPairs[0].PublicKey))}, nil
}

// addKey puts into values what makes new machines admit one more key.
func (p *Provider) addKey(ctx context.Context, s *stack, key string, values map[string]string) error {
	keys, err := p.listKeys(ctx, s)
	if err != nil || key == "" || slices.Contains(keys, trimKey(key)) {
		return err
	}

	values[parameterKeys] = joinKeys(append(keys, trimKey(key)))
	return nil
}

// SetKeys implements [cloud.Provider]. The key pair stays, unused, because CloudFormation checks that it exists.
func (p *Provider) SetKeys(ctx context.Context, name string, keys []string) error {
	wanted := joinKeys(keys)
	if len(wanted) > maxParameterSize {
		return fmt.Errorf("the %d SSH keys are too long for CloudFormation: use fewer, or Ed25519 keys", len(keys))
	}

	a, err := p.awaitAccount(ctx, name)
	if err != nil {
		return err
	}

	current, err := p.listKeys(ctx, a.stack)
	if err != nil || joinKeys(current) == wanted {
		return err
	}

	return p.updateKeepingSize(ctx, a, map[string]string{parameterKeys: wanted})
}
