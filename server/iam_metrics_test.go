package server

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/pemba-authz/pemba/iam"
	"github.com/pemba-authz/pemba/iam/credential"
	pb "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
)

// newToken exchanges an assertion for an IAM token through Yandex Cloud's API, whose messages
// only api/iam imports.
func newToken(ctx context.Context, t *testing.T, conn *grpc.ClientConn, jwt string) (string, error) {
	t.Helper()
	var messages [2]protoreflect.Message
	for i, name := range []protoreflect.FullName{"yandex.cloud.iam.v1.CreateIamTokenRequest", "yandex.cloud.iam.v1.CreateIamTokenResponse"} {
		kind, err := protoregistry.GlobalTypes.FindMessageByName(name)
		if err != nil {
			t.Fatal(err)
		}
		messages[i] = kind.New()
	}
	in, out := messages[0], messages[1]
	in.Set(in.Descriptor().Fields().ByName("jwt"), protoreflect.ValueOfString(jwt))
	err := conn.Invoke(ctx, "/yandex.cloud.iam.v1.IamTokenService/Create", in.Interface(), out.Interface())
	return out.Get(out.Descriptor().Fields().ByName("iam_token")).String(), err
}

func TestMetrics_CountCredentials(t *testing.T) {
	private, public, err := credential.GenerateKey(2048)
	if err != nil {
		t.Fatal(err)
	}

	for _, byKey := range []bool{false, true} {
		s := open(t, Config{IAM: IAMConfig{MasterKey: credential.NewMasterKey().Text(), MetricsByKey: byKey}})
		conn, err := grpc.NewClient(s.Addr(), grpc.WithTransportCredentials(insecure.NewCredentials()))
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()

		made, err := pb.NewSetupServiceClient(conn).Initialize(t.Context(), &pb.InitializeRequest{PublicKey: public})
		if err != nil {
			t.Fatal(err)
		}
		key := credential.KeyFile{ID: made.GetKeyId(), ServiceAccountID: made.GetServiceAccountId(), PrivateKey: private}
		jwt, err := key.Assertion(time.Now(), credential.VendorAudience)
		if err != nil {
			t.Fatal(err)
		}

		token, err := newToken(t.Context(), t, conn, jwt)
		if err != nil {
			t.Fatal(err)
		}
		for range 2 {
			ctx := metadata.AppendToOutgoingContext(t.Context(), "authorization", "Bearer "+token)
			if _, err := pb.NewAdminServiceClient(conn).ListResourceKinds(ctx, &pb.ListResourceKindsRequest{}); err != nil {
				t.Fatal(err)
			}
		}
		if _, err := newToken(t.Context(), t, conn, "wrong"); err == nil {
			t.Fatal("a wrong assertion is accepted")
		}

		known, unknown := "", ""
		if byKey {
			known = fmt.Sprintf(`,key_id=%q,service_account_id=%q`, made.GetKeyId(), made.GetServiceAccountId())
			unknown = `,key_id="",service_account_id=""`
		}
		got := s.metrics(t)
		for series, want := range map[string]float64{
			`pemba_iam_authentications_total{code="OK",credential="authorized_key"` + known + `}`:               2,
			`pemba_iam_token_requests_total{code="OK",credential="authorized_key"` + known + `}`:                1,
			`pemba_iam_token_requests_total{code="Unauthenticated",credential="authorized_key"` + unknown + `}`: 1,
		} {
			if got[series] != want {
				t.Errorf("%s is %v, want %v", series, got[series], want)
			}
		}
	}
}

func TestCredentialMetrics_CountManyKeysAsOther(t *testing.T) {
	m := newCredentialMetrics(true)
	use := func(key int) {
		m.count(iam.CredentialUse{Credential: "api_key", AccountID: "account", KeyID: fmt.Sprint("key", key)})
	}
	for key := range maxCountedKeys + 5 {
		use(key)
	}
	use(7)
	registry := prometheus.NewRegistry()
	registry.MustRegister(m.authentications)
	families, err := registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	byKey := map[string]float64{}
	for _, series := range families[0].GetMetric() {
		for _, label := range series.GetLabel() {
			if label.GetName() == "key_id" {
				byKey[label.GetValue()] = series.GetCounter().GetValue()
			}
		}
	}
	if len(byKey) != maxCountedKeys+1 || byKey["other"] != 5 || byKey["key7"] != 2 {
		t.Errorf("got %d series, %v uses of other keys and %v of key7, want %d, 5 and 2", len(byKey), byKey["other"], byKey["key7"], maxCountedKeys+1)
	}
}
