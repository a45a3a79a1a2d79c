from django.db import migrations, models


class Migration(migrations.Migration):
    initial = True
    operations = [
        migrations.CreateModel(
            name="Note",
            fields=[
                ("id", models.AutoField(primary_key=True)),
                ("attachment", models.FileField()),
                ("processed", models.BooleanField(default=False)),
            ],
        ),
    ]
