// Both clients with TLS and sign-in. ../../python/with_sasl.py creates the users and rules.

package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"time"

	"github.com/IBM/sarama"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/oauth"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"
	xdg "github.com/xdg-go/scram"

	. "daybook/clients/check"
)

// signIn describes a connection. Without a mechanism, it uses carol's certificate.
type signIn struct {
	address, topic, password, mechanism string
	isSarama, isHandshake0              bool
}

var saslScenarios = []Scenario[signIn]{
	{Name: "plain", Run: func(s signIn) { OK(s.roundTrip("PLAIN")) }},
	{Name: "scram_256", Run: func(s signIn) { OK(s.roundTrip("SCRAM-SHA-256")) }},
	{Name: "scram_512", Run: func(s signIn) { OK(s.roundTrip("SCRAM-SHA-512")) }},
	{Name: "oauthbearer", Run: func(s signIn) { OK(s.roundTrip("OAUTHBEARER")) }},
	{Name: "certificate", Run: func(s signIn) { OK(s.roundTrip("")) }},
	{Name: "handshake_0", Run: func(s signIn) {
		s.isHandshake0 = true
		OK(s.roundTrip("PLAIN"))
		OK(s.roundTrip("SCRAM-SHA-256"))
	}},
	{Name: "wrong_password", Run: func(s signIn) {
		s.password = "wrong"
		hasCode(kerr.SaslAuthenticationFailed, s.roundTrip("SCRAM-SHA-256"))
	}},
	{Name: "denied", Run: func(s signIn) {
		s.topic = "secret"
		hasCode(kerr.TopicAuthorizationFailed, s.roundTrip("PLAIN"))
	}},
}

func saslMain(library string, arguments []string) {
	Main(arguments, saslScenarios, func(address, name string) signIn {
		topic := fmt.Sprintf("team.%s-%d", name, time.Now().UnixNano())
		return signIn{address: address, topic: topic, password: "alice-password", isSarama: library == "sarama"}
	})
}

func hasCode(want *kerr.Error, got error) {
	That(errors.Is(got, want) || errors.Is(got, sarama.KError(want.Code)), fmt.Sprintf("want %v, got %v", want, got))
}

func (s signIn) Lacks(scenario string) string {
	if scenario == "handshake_0" && !s.isSarama {
		return "franz-go chooses the version itself"
	}
	return ""
}

func (signIn) Close() {}

// Token asks the OpenID Connect server for a token.
func (signIn) Token() (*sarama.AccessToken, error) {
	endpoint := Must(url.Parse(os.Getenv("CLIENTS_OIDC")))
	endpoint.User = url.UserPassword("service", "secret")
	response := Must(http.PostForm(endpoint.String(), url.Values{"grant_type": {"client_credentials"}, "scope": {"daybook"}}))
	defer response.Body.Close()
	var fields map[string]any
	OK(json.NewDecoder(response.Body).Decode(&fields))
	return &sarama.AccessToken{Token: fields["access_token"].(string)}, nil
}

// roundTrip writes a record and reads it.
func (s signIn) roundTrip(mechanism string) error {
	s.mechanism = mechanism
	certs := os.Getenv("CLIENTS_CERTS")
	config := &tls.Config{RootCAs: x509.NewCertPool()}
	config.RootCAs.AppendCertsFromPEM(Must(os.ReadFile(certs + "/ca.pem")))
	if mechanism == "" {
		config.Certificates = []tls.Certificate{Must(tls.LoadX509KeyPair(certs+"/carol.pem", certs+"/carol.key"))}
	}
	if s.isSarama {
		return s.withSarama(config)
	}
	return s.withFranz(config)
}

func (s signIn) withFranz(config *tls.Config) error {
	options := []kgo.Opt{kgo.SeedBrokers(s.address), kgo.DialTLSConfig(config), kgo.AllowAutoTopicCreation(), kgo.ConsumerGroup(s.topic),
		kgo.ConsumeTopics(s.topic), kgo.MetadataMinAge(50 * time.Millisecond)}
	switch auth := (scram.Auth{User: "alice", Pass: s.password}); s.mechanism {
	case "PLAIN":
		options = append(options, kgo.SASL(plain.Auth{User: auth.User, Pass: auth.Pass}.AsMechanism()))
	case "SCRAM-SHA-256":
		options = append(options, kgo.SASL(auth.AsSha256Mechanism()))
	case "SCRAM-SHA-512":
		options = append(options, kgo.SASL(auth.AsSha512Mechanism()))
	case "OAUTHBEARER":
		options = append(options, kgo.SASL(oauth.Auth{Token: Must(s.Token()).Token}.AsMechanism()))
	}
	client := Must(kgo.NewClient(options...))
	defer client.Close()
	inTime, cancel := context.WithTimeout(context.Background(), Patience)
	defer cancel()
	if err := client.Ping(inTime); err != nil {
		return err
	}
	if err := client.ProduceSync(inTime, &kgo.Record{Topic: s.topic, Value: []byte(s.topic)}).FirstErr(); err != nil {
		return err
	}
	fetched := client.PollFetches(inTime)
	OK(fetched.Err())
	Equal(s.topic, string(fetched.Records()[0].Value), "the record")
	return nil
}

func (s signIn) withSarama(tlsConfig *tls.Config) error {
	config := sarama.NewConfig()
	config.Producer.Return.Successes, config.Consumer.MaxWaitTime, config.Metadata.Retry.Backoff = true, 20*time.Millisecond, 100*time.Millisecond
	config.Net.TLS.Enable, config.Net.TLS.Config = true, tlsConfig
	sasl := &config.Net.SASL
	sasl.Enable, sasl.Mechanism = s.mechanism != "", sarama.SASLMechanism(s.mechanism)
	sasl.User, sasl.Password, sasl.TokenProvider = "alice", s.password, s
	sasl.SCRAMClientGeneratorFunc = func() sarama.SCRAMClient {
		return &scramClient{hash: map[string]xdg.HashGeneratorFcn{"SCRAM-SHA-256": xdg.SHA256, "SCRAM-SHA-512": xdg.SHA512}[s.mechanism]}
	}
	if s.isHandshake0 {
		sasl.Version, config.ApiVersionsRequest = sarama.SASLHandshakeV0, false
	}
	client, err := sarama.NewClient([]string{s.address}, config)
	if err != nil {
		return err
	}
	defer client.Close()
	producer := Must(sarama.NewSyncProducerFromClient(client))
	defer producer.Close()
	partition, offset, err := producer.SendMessage(&sarama.ProducerMessage{Topic: s.topic, Value: sarama.StringEncoder(s.topic)})
	if err != nil {
		return err
	}
	consumer := Must(Must(sarama.NewConsumerFromClient(client)).ConsumePartition(s.topic, partition, offset))
	defer consumer.Close()
	Eventually("the record", func() bool { return len(consumer.Messages()) > 0 })
	Equal(s.topic, string((<-consumer.Messages()).Value), "the record")
	return nil
}

// Sarama leaves SCRAM to another library.
type scramClient struct {
	*xdg.ClientConversation
	hash xdg.HashGeneratorFcn
}

func (c *scramClient) Begin(user, password, actsAs string) error {
	c.ClientConversation = Must(c.hash.NewClient(user, password, actsAs)).NewConversation()
	return nil
}
