package rollcall.example;

import android.app.Activity;
import android.content.Intent;
import android.content.SharedPreferences;
import android.os.Build;
import android.os.Bundle;
import android.provider.Settings;
import android.text.InputType;
import android.view.View;
import android.widget.Button;
import android.widget.EditText;
import android.widget.LinearLayout;
import java.util.HashMap;
import java.util.Map;

/** Asks for the device's settings, and starts or stops {@link DeviceService}. */
public final class MainActivity extends Activity {
    private static final String POST_NOTIFICATIONS = "android.permission.POST_NOTIFICATIONS";
    private static final int ANDROID_13 = 33;

    private final Map<String, EditText> fields = new HashMap<>();
    private SharedPreferences settings;
    private LinearLayout layout;

    @Override
    protected void onCreate(Bundle savedState) {
        super.onCreate(savedState);
        settings = getSharedPreferences(DeviceService.PREFERENCES, MODE_PRIVATE);
        layout = new LinearLayout(this);
        layout.setOrientation(LinearLayout.VERTICAL);
        layout.setFitsSystemWindows(true);
        addField(DeviceService.SERVER, "wss://HOST:7401");
        addField(DeviceService.DEVICE_ID, "Device ID");
        addField(DeviceService.ENROLMENT_TOKEN, "Enrolment token");
        addButton("Connect", new View.OnClickListener() {
            @Override
            public void onClick(View view) {
                connect();
            }
        });
        addButton("Disconnect", new View.OnClickListener() {
            @Override
            public void onClick(View view) {
                settings.edit().putBoolean(BootReceiver.ENABLED, false).apply();
                stopService(new Intent(MainActivity.this, DeviceService.class));
            }
        });
        addButton("Exempt from battery optimization", new View.OnClickListener() {
            @Override
            public void onClick(View view) {
                startActivity(new Intent(Settings.ACTION_IGNORE_BATTERY_OPTIMIZATION_SETTINGS));
            }
        });
        setContentView(layout);

        // Without this permission the service runs, but its notification is hidden.
        if (Build.VERSION.SDK_INT >= ANDROID_13 && savedState == null) {
            requestPermissions(new String[] {POST_NOTIFICATIONS}, 0);
        }
    }

    private void connect() {
        SharedPreferences.Editor editor = settings.edit().putBoolean(BootReceiver.ENABLED, true);
        for (Map.Entry<String, EditText> field : fields.entrySet()) {
            editor.putString(field.getKey(), field.getValue().getText().toString().trim());
        }
        editor.apply();
        // Restart the service, so that it uses the new settings.
        Intent service = new Intent(this, DeviceService.class);
        stopService(service);
        startService(service);
    }

    private void addField(String key, String hint) {
        EditText field = new EditText(this);
        field.setHint(hint);
        field.setInputType(InputType.TYPE_CLASS_TEXT | InputType.TYPE_TEXT_VARIATION_URI);
        field.setText(settings.getString(key, ""));
        fields.put(key, field);
        layout.addView(field);
    }

    private void addButton(String label, View.OnClickListener listener) {
        Button button = new Button(this);
        button.setText(label);
        button.setOnClickListener(listener);
        layout.addView(button);
    }
}
