/* A generic MQTT 5 responder that echoes each request. It works with any broker.
 *
 * usage: mqtt_responder PORT CLIENT_ID USER_NAME TOPIC
 *
 * It prints a line once it has subscribed.
 */

#include <mosquitto.h>
#include <mqtt_protocol.h>
#include <stdio.h>
#include <stdlib.h>

static void on_connect(struct mosquitto *client, void *topic, int reason) {
    if (reason != 0) {
        fprintf(stderr, "connection refused: %s\n", mosquitto_reason_string(reason));
        exit(1);
    }
    mosquitto_subscribe(client, NULL, topic, 0);
}

static void on_subscribe(struct mosquitto *client, void *topic, int id, int count, const int *granted) {
    (void)client, (void)id, (void)count;
    printf("subscribed to %s with QoS %d\n", (char *)topic, granted[0]);
    fflush(stdout);
}

static void on_request(struct mosquitto *client, void *topic, const struct mosquitto_message *request,
                       const mosquitto_property *properties) {
    (void)topic;
    char *response_topic = NULL;
    if (!mosquitto_property_read_string(properties, MQTT_PROP_RESPONSE_TOPIC, &response_topic, false)) {
        return;
    }
    void *correlation = NULL;
    uint16_t length = 0;
    mosquitto_property *response = NULL;
    if (mosquitto_property_read_binary(properties, MQTT_PROP_CORRELATION_DATA, &correlation, &length, false)) {
        mosquitto_property_add_binary(&response, MQTT_PROP_CORRELATION_DATA, correlation, length);
    }
    mosquitto_publish_v5(client, NULL, response_topic, request->payloadlen, request->payload, 0, false, response);
    mosquitto_property_free_all(&response);
    free(correlation);
    free(response_topic);
}

int main(int argc, char **argv) {
    if (argc != 5) {
        fprintf(stderr, "usage: %s PORT CLIENT_ID USER_NAME TOPIC\n", argv[0]);
        return 2;
    }
    mosquitto_lib_init();
    struct mosquitto *client = mosquitto_new(argv[2], true, argv[4]);
    mosquitto_int_option(client, MOSQ_OPT_PROTOCOL_VERSION, MQTT_PROTOCOL_V5);
    mosquitto_int_option(client, MOSQ_OPT_TCP_NODELAY, 1);
    mosquitto_username_pw_set(client, argv[3], NULL);
    mosquitto_connect_callback_set(client, on_connect);
    mosquitto_subscribe_callback_set(client, on_subscribe);
    mosquitto_message_v5_callback_set(client, on_request);
    int error = mosquitto_connect(client, "127.0.0.1", atoi(argv[1]), 60);
    if (error == MOSQ_ERR_SUCCESS) {
        error = mosquitto_loop_forever(client, -1, 1);
    }
    fprintf(stderr, "%s\n", mosquitto_strerror(error));
    return 1;
}
