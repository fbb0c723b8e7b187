import java.io.DataInputStream;
import java.io.IOException;
import java.net.Socket;
import java.nio.ByteBuffer;
import org.apache.kafka.common.protocol.ApiKeys;
import org.apache.kafka.common.protocol.ApiMessage;
import org.apache.kafka.common.requests.AbstractResponse;
import org.apache.kafka.common.requests.RequestHeader;
import org.apache.kafka.common.requests.RequestUtils;

/** A connection that sends single requests in a chosen version, with Kafka's own encoders and decoders. */
final class Wire implements AutoCloseable {
  private final Socket socket;
  private RequestHeader header;

  Wire(String address) throws IOException {
    socket = new Socket(address.split(":")[0], Integer.parseInt(address.split(":")[1]));
    socket.setSoTimeout(120_000);
  }

  Wire send(ApiMessage request, int version) throws IOException {
    header = new RequestHeader(ApiKeys.forId(request.apiKey()), (short) version, "script", 7);
    ByteBuffer body = RequestUtils.serialize(header.data(), header.headerVersion(), request, (short) version);
    int length = body.remaining();
    socket.getOutputStream().write(ByteBuffer.allocate(4 + length).putInt(length).put(body).array());
    return this;
  }

  <T> T receive(Class<T> type) throws IOException {
    var in = new DataInputStream(socket.getInputStream());
    var frame = ByteBuffer.wrap(in.readNBytes(in.readInt()));
    T response = type.cast(AbstractResponse.parseResponse(frame, header).data());
    if (frame.hasRemaining()) {
      throw new IOException(frame.remaining() + " bytes follow the response to " + header);
    }
    return response;
  }

  @Override
  public void close() throws IOException {
    socket.close();
  }
}
