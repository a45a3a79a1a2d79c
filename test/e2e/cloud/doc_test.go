// Package cloud_test tests setting up servers: by SSH, on each kind of host, and from mocks of cloud accounts.
package cloud_test
